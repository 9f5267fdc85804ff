r"""Transactions as text, in three blocks with an empty line between them: comparisons, requests if all of
them hold, requests if not.

    version("lock") = "0"
    value("mode") != "read-only"

    put lock me --lease 17

    get lock

Double quotes know \\, \", \n, \t and \xNN; what is in single quotes, or in none, is taken as it is.
"""

from __future__ import annotations

import operator
import re
from collections.abc import Callable

import click

from kvctl.arguments.encoding import from_typed, to_text
from kvraft.api.limits import TXN_OPERATIONS_MAX, VALUE_BYTES_MAX
from kvraft.client import Compare, Delete, DeleteRange, Get, KeyRange, Put, Range, Txn, TxnOperation

RELATIONS: dict[str, Callable[..., Compare]] = {
    "=": operator.eq,
    "!=": operator.ne,
    "<": operator.lt,
    ">": operator.gt,
}
_SPACE = re.compile(r"[ \t\r]*")
_NAME = re.compile(r"[a-z]+")
_OPTION = re.compile(r"--[a-z-]+")
_OPEN, _CLOSE = re.compile(r"\("), re.compile(r"\)")
_RELATION = re.compile(r"!=|=|<|>")
_DOUBLE_QUOTED = re.compile(r'"((?:[^"\\]++|\\.)*+)"')
_SINGLE_QUOTED = re.compile(r"'([^']*)'")
_WORD = re.compile(r"[^\s\"']+")
_WORD_IN_PARENTHESES = re.compile(r"[^\s\"'()]+")
_ESCAPE = re.compile(rb"\\(x[0-9a-fA-F]{2}|.)", re.DOTALL)
_ESCAPES = {b"\\": b"\\", b'"': b'"', b"n": b"\n", b"t": b"\t"}

_NUMBERS = {
    "version": Compare.version,
    "create": Compare.create_revision,
    "mod": Compare.mod_revision,
    "lease": Compare.lease_id,
}
_OPTIONS = {
    "put": {"--lease", "--ttl", "--keep-expiry", "--print-previous"},
    "get": {"--prefix", "--limit"},
    "del": {"--prefix", "--limit", "--print-previous"},
}
_DIGITS_MAX = 20
_LINES_MAX = 4 * TXN_OPERATIONS_MAX
"""More than all three blocks can hold. The node counts exactly."""
_LINE_CHARACTERS_MAX = 5 * VALUE_BYTES_MAX
"""More than the largest value takes, with 4 characters for each byte."""
_WITH_NUMBER = {"--lease", "--ttl", "--limit"}


def parse_text(text: str, *, hexadecimal: bool) -> Txn:
    """Raises click.UsageError, which names line and column."""
    blocks: list[list[_Line]] = [[]]
    no_more: list[list[_Line]] = [[], []]
    for number, content in enumerate(text.rstrip(" \t\r\n").split("\n", _LINES_MAX), 1):
        if number > _LINES_MAX:
            raise click.UsageError(
                f"stdin has too many lines: the limit is {TXN_OPERATIONS_MAX} comparisons and requests"
            )
        if len(content) > _LINE_CHARACTERS_MAX:
            raise click.UsageError(
                f"line {number} of stdin is too long: the limit of a value is {VALUE_BYTES_MAX:,} bytes"
            )
        line = _Line(content, number, hexadecimal=hexadecimal)
        if line.at_end:
            blocks.append([])
            continue
        if len(blocks) > 3:
            raise line.error("unexpected fourth block; a transaction has at most three")
        blocks[-1].append(line)
    compare, success, failure = [*blocks, *no_more][:3]
    return Txn(
        compare=list(map(_compare, compare)),
        success=list(map(_request, success)),
        failure=list(map(_request, failure)),
    )


class _Line:
    """A line, read from left to right."""

    __slots__ = ("_column", "_hexadecimal", "_number", "_start", "_text")

    def __init__(self, text: str, number: int, *, hexadecimal: bool) -> None:
        self._text = text
        self._number = number
        self._hexadecimal = hexadecimal
        self._column = 0
        self._start = 0
        """Where what was read last, or could not be read, begins."""

    @property
    def at_end(self) -> bool:
        self._skip()
        return self._column == len(self._text)

    def error(self, problem: str) -> click.UsageError:
        return click.UsageError(f"line {self._number}, column {self._start + 1}: {problem}")

    def take(self, pattern: re.Pattern[str]) -> re.Match[str] | None:
        self._skip()
        found = pattern.match(self._text, self._column)
        if found is not None:
            self._column = found.end()
        return found

    def expect(self, pattern: re.Pattern[str], what: str) -> str:
        found = self.take(pattern)
        if found is None:
            raise self.error(f"expected {what}")
        return found.group()

    def data(self, what: str, word: re.Pattern[str] = _WORD) -> bytes:
        """Returns a string, in quotes or not."""
        text = self._string(what, word)
        if not self._hexadecimal:
            return text.encode(errors="surrogateescape")
        try:
            return from_typed(text, hexadecimal=True)
        except click.UsageError as error:
            raise self.error(error.message) from None

    def number(self, what: str) -> int:
        """Returns a whole number, in quotes or not."""
        text = self._string(what, _WORD)
        if not (text.isascii() and text.isdigit()):
            raise self.error(f"expected {what}, but {text!r} is not an integer")
        if len(text) > _DIGITS_MAX or int(text) >= 1 << 64:
            raise self.error(f"{what} is too large")
        return int(text)

    def end(self) -> None:
        if not self.at_end:
            self._start = self._column
            raise self.error(f"unexpected trailing text {self._text[self._column : self._column + 80]!r}")

    def _skip(self) -> None:
        space = _SPACE.match(self._text, self._column)
        assert space is not None
        self._column = self._start = space.end()

    def _string(self, what: str, word: re.Pattern[str]) -> str:
        if (quoted := self.take(_DOUBLE_QUOTED)) is not None:
            return self._unescaped(quoted[1])
        if (quoted := self.take(_SINGLE_QUOTED)) is not None:
            return quoted[1]
        if (bare := self.take(word)) is not None:
            return bare.group()
        if self._text[self._column : self._column + 1] in ('"', "'"):
            raise self.error("unterminated quote")
        raise self.error(f"expected {what}")

    def _unescaped(self, text: str) -> str:
        def replace(escape: re.Match[bytes]) -> bytes:
            code = escape[1]
            if len(code) == 3:
                return bytes.fromhex(code[1:].decode())
            if code not in _ESCAPES:
                raise self.error(f"invalid escape {to_text(escape[0])}; write a backslash as \\\\")
            return _ESCAPES[code]

        return _ESCAPE.sub(replace, text.encode(errors="surrogateescape")).decode(errors="surrogateescape")


def _compare(line: _Line) -> Compare:
    name = line.expect(_NAME, 'a comparison, such as version("key") = "0"')
    if name not in {*_NUMBERS, "value", "exists", "missing"}:
        raise line.error(
            f"unknown comparison {name}; use version, create, mod, lease, value, exists or missing"
        )
    line.expect(_OPEN, '("key")')
    key = line.data("a key", _WORD_IN_PARENTHESES)
    line.expect(_CLOSE, ")")
    if name == "exists":
        compare = Compare.exists(key)
    elif name == "missing":
        compare = Compare.missing(key)
    else:
        relate = RELATIONS[line.expect(_RELATION, "=, !=, < or >")]
        if name == "value":
            compare = relate(Compare.value(key), line.data("a value"))
        else:
            compare = relate(_NUMBERS[name](key), line.number(f"a {name}"))
    line.end()
    return compare


def _request(line: _Line) -> TxnOperation:
    name = line.expect(_NAME, "put, get or del")
    if name not in _OPTIONS:
        raise line.error(f"unknown request {name}; use put, get or del")
    key = line.data("a key")
    value = line.data("a value") if name == "put" else b""
    options: dict[str, int] = {}
    while (option := line.take(_OPTION)) is not None:
        if option.group() not in _OPTIONS[name]:
            raise line.error(f"{name} has no option {option.group()}")
        options[option.group()] = line.number("a number") if option.group() in _WITH_NUMBER else 1
    line.end()
    if "--limit" in options and "--prefix" not in options:
        raise line.error("--limit requires --prefix")
    previous, limit = "--print-previous" in options, options.get("--limit", 0)
    if name == "put":
        try:
            return Put(
                key,
                value,
                options.get("--lease", 0),
                previous,
                options.get("--ttl"),
                "--keep-expiry" in options,
            )
        except ValueError as error:
            raise line.error(str(error)) from None
    if "--prefix" not in options:
        return Get(key) if name == "get" else Delete(key, previous)
    if previous:
        raise line.error("--print-previous cannot be combined with --prefix")
    keys = KeyRange.prefix(key)
    return Range(keys, limit) if name == "get" else DeleteRange(keys, limit)
