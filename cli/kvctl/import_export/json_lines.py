"""Input files with one JSON object per line, and the rules for their fields that all imports share.

Field names are case-insensitive, and a null field is absent. Numbers keep their spelling, so that a numeric
id or value is stored exactly as written.
"""

from __future__ import annotations

import base64
import json
import re
import sys
from collections.abc import Callable, Collection, Iterator
from contextlib import contextmanager, nullcontext
from datetime import UTC, datetime, tzinfo
from email.utils import parsedate_to_datetime
from typing import Any, BinaryIO

from kvctl.exit_codes import ExitCode
from kvctl.failure import Failure
from kvraft.api import text_files

STDIN = "-"
EPOCH_SECONDS_MAX = 1e11
"""Larger timestamps are in a smaller unit."""

_YEAR_2200_S = 7_258_118_400
_YEAR_10000_S = 253_402_300_800
_NUMBER = re.compile(r"[+-]?[0-9]+(\.[0-9]+)?([eE][+-]?[0-9]+)?")
_ISO_TIME = re.compile(r"([0-9]{8}|[0-9]{4}-[0-9]{2}-[0-9]{2}|[0-9]{4}-?W[0-9-]+)([T _].+)?")
_MAIL_TIME = re.compile(
    r"((?:[A-Z]{3},? )?\w{1,3} \w{1,3} [0-9]{4} [0-9:]+(?: UTC| GMT)?(?: ?[+-][0-9]{4})?)(?: \(.*\))?"
)
_NAMED_FIELDS_MAX = 20
_TEXT_CHARACTERS_MAX = 8_192


class BadLineError(ValueError):
    """A record cannot be imported. `str(error)` is the cause."""


@contextmanager
def open_lines(name: str) -> Iterator[tuple[Iterator[str], BinaryIO]]:
    """Yields the lines of a file (`-`: stdin), and the raw file, whose position shows the progress."""
    with nullcontext(sys.stdin.buffer) if name == STDIN else open(name, "rb") as raw:
        yield text_files.stream_lines("stdin" if name == STDIN else name, raw), raw


class _Number(str):
    """A JSON number as it was written."""

    __slots__ = ()


_DECODER = json.JSONDecoder(
    object_pairs_hook=text_files.unique_fields, parse_int=_Number, parse_float=_Number
)


class Fields:
    """One JSON object. Every method raises BadLineError with the name of the field."""

    def __init__(self, values: dict[str, Any], known: Collection[str], ignored: Collection[str] = ()) -> None:
        self._values: dict[str, Any] = {}
        self.unknown: list[str] = []
        self._ignored = ignored
        for written, value in values.items():
            name = written if written in known else written.strip().lower()
            if value is None or written in ignored or name in ignored:
                continue
            if name not in known:
                self.unknown.append(written)
            elif self._values.setdefault(name, value) is not value and self._values[name] != value:
                raise BadLineError(f"`{name}` occurs twice with different values")

    @classmethod
    def parse(cls, line: str, known: Collection[str], ignored: Collection[str] = ()) -> Fields:
        if problem := text_files.encoding_problem(line):
            raise BadLineError(problem)
        hint = "write one object per line (`jq -c .` converts indented JSON, `jq -c '.[]'` an array)"
        try:
            text_files.check_json_size(line)
            values = _DECODER.decode(line.rstrip())
        except json.JSONDecodeError as error:
            found = text_files.json_problem(error)
            raise BadLineError(f"invalid JSON: {found.msg}, column {found.colno}; {hint}") from None
        except text_files.JsonValueError as error:
            raise BadLineError(str(error)) from None
        if not isinstance(values, dict):
            raise BadLineError(f"not a JSON object; {hint}")
        return cls(values, known, ignored)

    def __contains__(self, name: str) -> bool:
        return name in self._values

    def missing(self, what: str) -> BadLineError:
        """Returns the error for a missing field. It names the unknown fields, one of which may be meant."""
        unknown = f"; unknown fields: {self._unknown_text()}" if self.unknown else ""
        return BadLineError(f"missing {what}{unknown}")

    def refuse_unknown(self, number: int) -> None:
        """Raises Failure if line `number` has an unknown field. That is not a bad line, because skipping
        such lines would usually skip the whole input."""
        if self.unknown:
            raise Failure(
                f"line {number:,} has unknown fields: {self._unknown_text()}; rename them, or leave each out "
                "with --ignore-field NAME",
                exit_code=ExitCode.USAGE,
                reason="BAD_LINE",
                line=number,
            )

    def _unknown_text(self) -> str:
        return ", ".join(f"`{name[:80]}`" for name in self.unknown[:_NAMED_FIELDS_MAX])

    def nested(self, name: str, known: Collection[str]) -> Fields:
        if not isinstance(self._values[name], dict):
            raise BadLineError(f"`{name}` is not an object")
        inner = Fields(self._values[name], known)
        self.unknown += [path for each in inner.unknown if (path := f"{name}.{each}") not in self._ignored]
        return inner

    def text(self, name: str, default: str | None = None) -> str:
        """A short string, such as an ID or a name."""
        if len(value := self.content(name, default)) > _TEXT_CHARACTERS_MAX:
            raise BadLineError(f"`{name}` is too long: the limit is {_TEXT_CHARACTERS_MAX:,} characters")
        return value

    def content(self, name: str, default: str | None = None) -> str:
        """A value or a payload, whose size the caller checks."""
        value = self._values.get(name, default)
        if value is None:
            raise self.missing(f"`{name}`")
        if not isinstance(value, str):
            raise BadLineError(f"`{name}` is not a string or a number")
        if not value.isascii() and text_files.encoding_problem(value):
            raise BadLineError(f"`{name}` contains an unpaired surrogate")
        return str(value)

    def identifier(self, name: str, default: str | None = None) -> str:
        """A string or an integer. 17.0 and 1.2e17 are what remains of an id after conversion to a float."""
        value = self._values.get(name)
        if isinstance(value, _Number) and not value.removeprefix("-").isdigit():
            raise BadLineError(f"`{name}` is {value}; write it as a string or an integer")
        return self.text(name, default)

    def identifiers(self, name: str) -> list[str]:
        """A list of strings or integers, which may be absent."""
        if not isinstance(values := self._values.get(name, []), list):
            raise BadLineError(f"`{name}` is not a list")
        return [Fields({name: each}, (name,)).identifier(name) for each in values]

    def texts_by_name(self, name: str) -> dict[str, str]:
        """An object of strings, whose names are data and keep their case. An empty list counts as one."""
        if not isinstance(values := self._values[name] or {}, dict):
            raise BadLineError(f"`{name}` is not an object")
        return {key: Fields({name: each}, (name,)).text(name) for key, each in values.items()}

    def from_base64(self, name: str) -> bytes:
        """Standard base64, which may be wrapped. Accepting more would decode plain words to garbage."""
        text = re.sub("[\r\n]", "", self.content(name).strip())
        try:
            return base64.b64decode(text, validate=True)
        except ValueError:
            raise BadLineError(f"`{name}` is not valid base64 (standard alphabet, with padding)") from None

    def from_hex(self, name: str) -> bytes:
        try:
            return bytes.fromhex(self.content(name, ""))
        except ValueError:
            raise BadLineError(f"`{name}` is not hexadecimal") from None

    def flag(self, name: str) -> bool:
        value = self._values.get(name) or False
        if isinstance(value, bool):
            return value
        try:
            return text_files.boolean(str(value).removesuffix(".0"))
        except ValueError:
            raise BadLineError(f"`{name}` is {value!r}, not true or false") from None

    def number(self, name: str) -> float | None:
        """A non-negative number, quoted or not."""
        text = self.text(name, "").strip()
        if not text:
            return None
        if not _NUMBER.fullmatch(text) or not 0 <= float(text) < 1 << 63:
            raise BadLineError(f"`{name}` is {text!r}, not a number from 0 to 2**63")
        return int(text) if text.isdigit() else float(text)

    def time(self, name: str) -> datetime | None:
        """An ISO 8601 time (UTC by default) or a Unix timestamp."""
        parsed = self._time(name, _time)
        return parsed.replace(tzinfo=UTC) if parsed and not parsed.tzinfo else parsed

    def zoned_time(self, name: str, zone: tzinfo | None) -> datetime | None:
        """Like `time`, with more spellings. One without an offset needs a `zone`."""
        parsed = self._time(name, _any_time)
        if parsed is None or parsed.tzinfo:
            return parsed
        if zone is None:
            raise BadLineError(f"`{name}` is {self.text(name)!r}, which has no time zone; use --time-zone")
        return parsed.replace(tzinfo=zone)

    def _time(self, name: str, parse: Callable[..., datetime]) -> datetime | None:
        text = self.text(name, "").strip()
        if not text:
            return None
        try:
            return parse(text.upper(), is_quoted=not isinstance(self._values[name], _Number))
        except (ValueError, OverflowError, OSError):
            raise BadLineError(
                f"`{name}` is {text!r}; write an RFC 3339 time such as 2026-01-31T08:00:00Z, or seconds or "
                "milliseconds since 1970"
            ) from None


def _any_time(text: str, *, is_quoted: bool) -> datetime:
    """Also reads the forms of mail headers, JavaScript and Go, and dates with slashes."""
    if is_quoted and (mail := _MAIL_TIME.fullmatch(text)):
        return parsedate_to_datetime(
            mail[1].replace("-0000", "+0000").replace("GMT+", "+").replace("GMT-", "-")
        )
    if is_quoted:
        text = re.sub(r"(?<=[+-][0-9]{4}) [A-Z]+$", "", re.sub(r"^([0-9]{4})/([0-9]{2})/", r"\1-\2-", text))
    return _time(text, is_quoted=is_quoted)


def _time(text: str, *, is_quoted: bool) -> datetime:
    if is_quoted and _ISO_TIME.fullmatch(text):
        parsed = datetime.fromisoformat(re.sub(" ?(UTC|GMT)$", "Z", text))
        return parsed.astimezone(UTC) if parsed.tzinfo else parsed
    # A short quoted number may be a year or a spreadsheet's day count.
    if not _NUMBER.fullmatch(text) or (is_quoted and float(text) < 1e8):
        raise ValueError(text)
    stamp = float(text)
    if stamp < EPOCH_SECONDS_MAX:
        return datetime.fromtimestamp(stamp, UTC)
    # From 1978 to 2200 only one unit fits, and dates such as 202601310800 or 20260131080000 fit none.
    for per_second in (1e3, 1e6, 1e9):
        if _YEAR_10000_S / 1e3 <= stamp / per_second < _YEAR_2200_S:
            return datetime.fromtimestamp(stamp / per_second, UTC)
    raise ValueError(text)
