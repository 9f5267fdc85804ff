"""Sizes and durations with units, such as `200GiB` and `24h`."""

from __future__ import annotations

import re
from decimal import Decimal

MILLISECONDS = {"w": 604_800_000, "d": 86_400_000, "h": 3_600_000, "m": 60_000, "s": 1_000, "ms": 1}
"""By unit."""
SIZE_PREFIXES = "KMGT"

_NUMBER = r"[0-9]{1,20}(?:\.[0-9]{1,9})?"
_DURATION_PART = re.compile(rf"({_NUMBER}) ?(ms|[wdhms])")
_SIZE = re.compile(rf"({_NUMBER}) ?(?:([kmgt])(i?))?b?", re.IGNORECASE | re.ASCII)


def parse_size(text: str) -> Decimal:
    """Returns the bytes of a number with an optional decimal or binary unit, such as `500MB` or `64MiB`.
    Raises ValueError."""
    match = _SIZE.fullmatch(text)
    if match is None:
        raise ValueError(f"{text!r} is not a size such as 1048576, 500MB or 64MiB")
    number, prefix, is_binary = match.groups()
    exponent = SIZE_PREFIXES.index(prefix.upper()) + 1 if prefix else 0
    return Decimal(number) * Decimal(1024 if is_binary else 1000) ** exponent


def parse_duration_ms(text: str, *, default_unit: str) -> Decimal:
    """Returns the milliseconds of a duration such as `90m` or `1d12h`, or of a plain number of
    `default_unit`. Raises ValueError."""
    parts = text + default_unit if re.fullmatch(_NUMBER, text) else text
    if not parts or _DURATION_PART.sub("", parts):
        raise ValueError(f"{text!r} is not a duration such as 30s, 15m, 12h, 7d or 2w")
    return Decimal(
        sum(Decimal(number) * MILLISECONDS[unit] for number, unit in _DURATION_PART.findall(parts))
    )
