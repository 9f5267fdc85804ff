"""Template filters that format numbers, times and sizes."""

from __future__ import annotations

import re
from datetime import UTC, datetime

from markupsafe import Markup, escape

from kvraft.api.units import size_text
from kvraft.console.values import printable

_UNITS = (("d", 86_400), ("h", 3_600), ("min", 60), ("s", 1))


def number(value: float) -> str:
    return f"{value:,.0f}"


def duration(seconds: float) -> str:
    """Formats a duration in its two largest units, such as "3 d 4 h"."""
    parts: list[str] = []
    for unit, length_s in _UNITS:
        count, seconds = divmod(seconds, length_s)
        if count or parts or unit == "s":
            parts.append(f"{count:.0f} {unit}")
    return " ".join(parts[:2])


def timestamp(time: datetime) -> Markup:
    """Formats a time in UTC."""
    text = time.astimezone(UTC).isoformat(sep=" ", timespec="seconds").removesuffix("+00:00")
    return Markup('<time datetime="{}Z">{}</time>').format(text.replace(" ", "T"), text)


def code_spans(text: str) -> Markup:
    """Escapes a message, and renders its backtick spans as code."""
    return Markup(re.sub("`(.*?)`", r"<code>\1</code>", str(escape(text))))  # noqa: S704 - it is escaped


FILTERS = {
    "number": number,
    "size": size_text,
    "duration": duration,
    "timestamp": timestamp,
    "printable": printable,
    "code_spans": code_spans,
}
