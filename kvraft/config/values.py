"""The kinds of values, which are spelled alike in files, variables and the flags of kvraft and kvctl."""

from __future__ import annotations

import os
import re
import stat
from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from decimal import Decimal
from pathlib import Path
from typing import Any

import click

from kvraft.api import text_files, units
from kvraft.api.addresses import parse_address
from kvraft.process.directories import absolute

SECONDS_MAX = 100 * 365 * 86_400
"""100 years, which every date and deadline can represent."""
SOCKET_PATH_BYTES_MAX = 107
"""Linux's limit."""
_UNIT_NAMES = {"ms": "milliseconds", "s": "seconds", "d": "days"}


class ConfigError(ValueError):
    """A setting is invalid. The message names its source and the problem."""


class ExplainedError(ValueError):
    """A value is invalid for a cause that its kind's description does not cover. For a setting, the message
    contains no secret."""


@dataclass(frozen=True)
class Kind(click.ParamType):  # type: ignore[type-arg]  # generic only from click 8.4
    """A kind of value. It is also a type for click's options."""

    allowed: str
    """Completes "must be"."""
    name: str = "TEXT"
    """The value's placeholder in usage messages."""
    parse: Callable[[Any], Any] = str
    """Converts text, or a value of `toml_types`. Raises ValueError, and OSError for a path."""
    toml_types: tuple[type, ...] = (str,)
    is_repeatable: bool = False
    """Whether its flag may be repeated. `parse` then also takes a list of texts."""
    read_tables: Callable[[Any, Any], Any] | None = None
    """Replaces `parse` for a value in a file, and also receives its `reader.Place`."""

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> Any:
        """Returns the value of a flag. Raises BadParameter."""
        try:
            return self.parse(value)
        except ExplainedError as error:
            self.fail(str(error), param, ctx)
        except (ValueError, OverflowError):
            self.fail(f"{value!r} is not {self.allowed}.", param, ctx)
        except OSError as error:
            self.fail(f"{value} cannot be used: {error.strerror}.", param, ctx)

    def or_word(self, word: str, meaning: object) -> Kind:
        """Returns a kind that also accepts a word, which yields `meaning`."""

        def parse(value: object) -> Any:
            return meaning if str(value).strip().lower() == word else self.parse(value)

        return replace(self, allowed=f"{self.allowed}, or {word}", parse=parse)


def _within(number: Any, minimum: float, maximum: float) -> Any:
    if not minimum <= number <= maximum:
        raise ValueError(number)
    return number


def integer(minimum: int, maximum: int) -> Kind:
    """Returns the kind of the integers in a range."""
    allowed = f"an integer from {minimum:,} to {maximum:,}"
    return Kind(allowed, "N", lambda value: _within(int(value), minimum, maximum), (int,))


def _amount(value: object, with_unit: Callable[[str], Decimal], number: type[int | float]) -> Any:
    """Parses a plain number, or one with a unit. A fraction of an integer's unit is dropped, but never to 0,
    which disables many limits."""
    if not (text := str(value).strip())[-1:].isalpha():
        return number(text)
    amount = with_unit(text)
    if amount and not number(amount):
        raise ValueError(value)
    return number(amount)


def size(minimum: int, maximum: int, multiple_of: int = 1) -> Kind:
    """Returns the kind of the sizes in a range, in bytes."""

    def parse(value: object) -> Any:
        if (size_bytes := _amount(value, units.parse_size, int)) % multiple_of:
            raise ValueError(value)
        if 0 < size_bytes < min(minimum, 1024) and str(value).isdecimal():
            raise ExplainedError(f"{size_bytes} bytes are too few; give a unit, as in {size_bytes}MiB")
        return _within(size_bytes, minimum, maximum)

    steps = f" in steps of {units.size_text(multiple_of)}" if multiple_of > 1 else ""
    allowed = f"a size from {units.size_text(minimum)} to {units.size_text(maximum)}{steps}"
    return Kind(allowed, "SIZE", parse, (int, str))


def duration(minimum: float, maximum: float, unit: str = "ms", number: type[int | float] = int) -> Kind:
    """Returns the kind of the durations in a range. Limits, results and plain numbers are in `unit`."""
    unit_ms = units.MILLISECONDS[unit]

    def with_unit(text: str) -> Decimal:
        try:
            return units.parse_duration_ms(text, default_unit=unit) / unit_ms
        except units.AmbiguousUnitError as error:
            raise ExplainedError(str(error)) from None

    def parse(value: object) -> Any:
        return _within(_amount(value, with_unit, number), minimum, maximum)

    shortest = units.duration_text(minimum * unit_ms / 1_000) if minimum else "0"
    longest = units.duration_text(min(maximum * unit_ms / 1_000, SECONDS_MAX))
    allowed = f"a duration from {shortest} to {longest} (default unit: {_UNIT_NAMES[unit]})"
    return Kind(allowed, "DURATION", parse, (int, float, str))


def seconds(at_least: float = 0, at_most: float = SECONDS_MAX) -> Kind:
    """Returns the kind of the durations in a range, in seconds with a fraction."""
    return duration(at_least, at_most, "s", float)


def matching(pattern: str, allowed: str, name: str = "TEXT") -> Kind:
    """Returns the kind of the strings that match a regular expression."""

    def parse(value: str) -> str:
        if re.fullmatch(pattern, value) is None:
            raise ValueError(value)
        return value

    return Kind(allowed, name, parse)


def one_of(words: Sequence[str], name: str) -> Kind:
    """Returns the kind of these words, in any letter case."""
    return Kind(f"{', '.join(words[:-1])} or {words[-1]}", name, lambda text: text_files.keyword(text, words))


def list_of(allowed: str, name: str, parse: Callable[[list[str]], Any] = tuple) -> Kind:
    """Returns the kind of a list of strings. A file may also have a single string."""

    def parse_list(value: str | list[Any]) -> Any:
        items = [value] if isinstance(value, str) else value
        if not all(isinstance(each, str) for each in items):
            raise ValueError(value)
        return parse(items)

    return Kind(allowed, name, parse_list, (str, list), is_repeatable=True)


def _read_address(value: str) -> str:
    parse_address(value.strip())
    return value.strip()


def read_directory(value: str) -> Path:
    """Returns an absolute path. Raises ValueError, OSError."""
    if "PRIVATE KEY" in value:  # an error about the path would print it
        raise ExplainedError("give the name of a file, not the key itself")
    if not value or "\0" in value:
        raise ValueError(value)
    try:
        os.fsencode(value)
    except UnicodeEncodeError:  # a name from a file, which the locale's encoding cannot represent
        value = os.fsdecode(value.encode())
    try:
        return absolute(Path(value).expanduser())
    except RuntimeError:
        raise ExplainedError(f"{value.partition('/')[0]}: there is no such user") from None


def _read_file(value: str) -> Path:
    path = read_directory(value)
    if not stat.S_ISREG(path.stat().st_mode):
        raise ExplainedError(f"{path} is not a regular file")
    return path


def _read_secret_file(value: str) -> Path:
    """Like `_read_file`. The value may be the secret itself, so an error shows only one with an extension."""
    try:
        return _read_file(value)
    except OSError as error:
        if not re.search(r"\.[a-z0-9]{1,6}$", value):
            error.filename = "the file"
        raise


BOOLEAN = Kind("true or false", "BOOLEAN", lambda value: text_files.boolean(str(value)), (bool,))
RATIO = Kind("a number from 0 to 1", "RATIO", lambda value: _within(float(value), 0, 1), (int, float))
ADDRESS = Kind("host:port, or [IPv6]:port, with a port from 1 to 65,535", "HOST:PORT", _read_address)
DIRECTORY = Kind("the path of a directory", "DIRECTORY", read_directory)
PATH = Kind("the path of a file, which may be missing", "FILE", read_directory)
FILE = Kind("the path of a file", "FILE", _read_file)
SECRET_FILE = replace(FILE, parse=_read_secret_file)
