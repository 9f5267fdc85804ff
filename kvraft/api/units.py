"""Sizes and durations with units, such as `200GiB` and `24h`."""

from __future__ import annotations

import re
from decimal import Decimal

MILLISECONDS = {"w": 604_800_000, "d": 86_400_000, "h": 3_600_000, "m": 60_000, "s": 1_000, "ms": 1}
"""By unit."""
SIZE_PREFIXES = "KMGT"

_NUMBER = r"[0-9]{1,20}(?:\.[0-9]{1,9})?"
_DURATION_PART = re.compile(rf"({_NUMBER}) ?([A-Za-z]+) *")
_UNIT_NAMES = {
    "w": "w wk wks week weeks",
    "d": "d day days",
    "h": "h hr hrs hour hours",
    "m": "m min mins minute minutes",
    "s": "s sec secs second seconds",
    "ms": "ms msec msecs millisecond milliseconds",
}
_UNITS = {name: MILLISECONDS[unit] for unit, names in _UNIT_NAMES.items() for name in names.split()}
_SIZE = re.compile(rf"({_NUMBER}) ?(?:([kmgt])(i?))?b?", re.IGNORECASE | re.ASCII)


class AmbiguousUnitError(ValueError):
    """A duration has a unit with two meanings. The message does not repeat the duration."""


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
    """Returns the milliseconds of a duration such as `90m`, `1d12h`, `1H 30M` or `2 days`, or of a plain
    number of `default_unit`. Raises ValueError."""
    spelled = text + default_unit if re.fullmatch(_NUMBER, text) else text
    parts = _DURATION_PART.findall(spelled)
    units = [unit for _, unit in parts]
    if not parts or _DURATION_PART.sub("", spelled) or any(unit.lower() not in _UNITS for unit in units):
        raise ValueError(f"{text!r} is not a duration such as 30s, 15m, 12h, 7d or 2w")
    if "M" in units and all(_UNITS[each.lower()] != _UNITS["h"] for each in units[: units.index("M")]):
        raise AmbiguousUnitError("the unit M could mean months, so write m for minutes, or use d")
    return Decimal(sum(Decimal(number) * _UNITS[unit.lower()] for number, unit in parts))


def size_text(size_bytes: int) -> str:
    """Returns a size in a binary unit, such as `64 MiB`."""
    exponent = min(max(0, size_bytes.bit_length() - 1) // 10, len(SIZE_PREFIXES))
    unit = f"{SIZE_PREFIXES[exponent - 1]}iB" if exponent else "B"
    return f"{round(size_bytes / 1024**exponent, 1):.12g} {unit}"


def duration_text(seconds: float) -> str:
    """Returns a duration in the largest unit up to days that expresses it exactly, such as `36h`."""
    if seconds < 1:
        return f"{seconds * 1_000:.12g}ms"
    unit = next((unit for unit in "dhm" if not seconds * 1_000 % MILLISECONDS[unit]), "s")
    return f"{seconds * 1_000 / MILLISECONDS[unit]:.12g}{unit}"
