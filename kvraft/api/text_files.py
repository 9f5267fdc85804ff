"""Reads text that users supply: configuration, PEM, tokens, key sets and JSON lines.

All readers accept the same forms: UTF-8, UTF-16 or UTF-32, with or without a byte order mark (BOM); LF, CRLF
or CR line endings; plain or gzip. Legacy 8-bit encodings cannot be distinguished, so they are rejected with
the line number. Binary data (values, backups, binary keys) must not be read through this module.
"""

from __future__ import annotations

import errno
import gzip
import io
import json
import re
import zlib
from collections.abc import Iterable, Iterator
from contextlib import nullcontext
from os import PathLike
from typing import IO, Any, TypeVar

WordT = TypeVar("WordT", bound=str)

_GZIP = b"\x1f\x8b"
_UNSUPPORTED = {b"PK\x03\x04": "zip", b"\xfd7zX": "xz", b"\x28\xb5\x2f\xfd": "zstd", b"BZh9": "bzip2"}
_HEAD_BYTES = 4
_SURROGATE = "[\ud800-\udfff]"
_BOOLEANS = {
    **dict.fromkeys(("true", "yes", "on", "1"), True),
    **dict.fromkeys(("false", "no", "off", "0"), False),
}


class TextFileError(OSError):
    """A file cannot be decoded. `strerror` has the line and the cause, as for any other read error."""

    def __str__(self) -> str:
        return f"{self.filename}: {self.strerror}"


def read_text(path: str | PathLike[str]) -> str:
    """Returns the text of a file with LF line endings and no BOM. Raises OSError."""
    with open(path, "rb") as file:
        return decode(file.read(), str(path))


def read_lines(path: str | PathLike[str], opened: IO[bytes] | None = None) -> Iterator[tuple[int, str]]:
    """Yields the number and the stripped text of each line that is not blank. `opened` is the file if the
    caller has opened it. Raises OSError."""
    with nullcontext(opened) if opened else open(path, "rb") as file:
        for number, line in _valid_lines(file, str(path)):
            if text := line.strip():
                yield number, text


def read_pem(path: str | PathLike[str]) -> bytes:
    """Returns a PEM file as TLS libraries require it: ASCII, without indentation or blank lines. Comments
    around the blocks may be in any encoding. Raises OSError."""
    with open(path, "rb") as file:
        lines = [line.strip() for line in stream_lines(file, str(path))]
    text = "".join(f"{line}\n" for line in lines if line)
    # Files that were concatenated without a final newline.
    text = re.sub("-----\ufeff?-----BEGIN", "-----\n-----BEGIN", text)
    # The headers of a traditional encrypted key must end with a blank line.
    text = re.sub(r"(?m)^DEK-Info:.*\n", "\\g<0>\n", text)
    return text.encode("ascii", "replace")


def decode(data: bytes, name: str) -> str:
    """Like `read_text`, for contents that were already read. Raises TextFileError."""
    return "".join(line for _, line in _valid_lines(io.BytesIO(data), name))


def stream_lines(file: IO[bytes], name: str, *, keep_line_endings: bool = False) -> Iterator[str]:
    """Yields every line of a file or pipe. Invalid bytes become lone surrogates so that the caller can skip
    a single line: check each with `encoding_problem`. Raises OSError."""
    count = 0
    try:
        head, stream = _peek(file)
        if head.startswith(_GZIP):
            head, stream = _peek(gzip.GzipFile(fileobj=stream))
        if head in _UNSUPPORTED:
            raise _error(name, f"compressed with {_UNSUPPORTED[head]}; decompress it or use gzip")
        encoding = json.detect_encoding(head)
        errors = "surrogateescape" if encoding.startswith("utf-8") else "surrogatepass"
        newline = "" if keep_line_endings else None
        with io.TextIOWrapper(stream, encoding.removesuffix("-sig"), errors, newline) as text:
            for line in text:
                count += 1
                yield line.lstrip("\ufeff")  # concatenated files have one BOM each
    except (EOFError, zlib.error, gzip.BadGzipFile) as error:
        raise _error(name, f"damaged gzip data after {count:,} lines: {error}") from None
    except UnicodeDecodeError as error:
        raise _error(name, f"invalid {error.encoding} after {count:,} lines: {error.reason}") from None


def encoding_problem(line: str) -> str | None:
    """Returns why a line from `stream_lines` is not valid text, or None."""
    found = None if line.isascii() else re.search(_SURROGATE, line)
    if found is None:
        return None
    code = ord(found[0])
    what = f"byte 0x{code & 0xFF:02x}" if 0xDC80 <= code <= 0xDCFF else f"surrogate U+{code:04X}"
    return f"invalid {what} in column {found.start() + 1}; save the file as UTF-8"


def parse_json(text: str) -> Any:
    """Parses a JSON document. Raises ValueError with the cause, and the line and column of a syntax error."""
    for number, line in enumerate(text.split("\n"), 1):
        if problem := encoding_problem(line):
            raise ValueError(f"line {number:,}: {problem}")
    try:
        return json.loads(text, object_pairs_hook=unique_fields, parse_constant=_no_number)
    except json.JSONDecodeError as error:
        found = json_problem(error)
        raise ValueError(f"line {found.lineno:,}, column {found.colno}: invalid JSON: {found.msg}") from None
    except JsonValueError:
        raise
    except (ValueError, RecursionError):
        raise ValueError("a number has too many digits, or the JSON is nested too deeply") from None


class JsonValueError(ValueError):
    """JSON has a value that Python's parser would accept or silently drop."""


def unique_fields(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
    """Builds a JSON object. Raises JsonValueError where a repeated name would silently lose a value."""
    found = dict(pairs)
    if len(found) < len(pairs):
        for name, value in pairs:
            if found[name] != value:
                raise JsonValueError(f"`{name}` occurs twice with different values")
    return found


def _no_number(word: str) -> None:
    raise JsonValueError(f"{word} is not a valid JSON number")


def json_problem(error: json.JSONDecodeError) -> json.JSONDecodeError:
    """Returns the error with the cause and position of a common mistake, if it is one."""
    before, rest = error.doc[: error.pos].rstrip(), error.doc[error.pos :]
    if error.msg.startswith("Illegal trailing comma"):  # from Python 3.13
        return json.JSONDecodeError("trailing comma", error.doc, error.pos)
    if before.endswith(",") and rest.startswith(("}", "]")):
        return json.JSONDecodeError("trailing comma", error.doc, len(before) - 1)
    if rest.startswith(("//", "/*", "#")):
        return json.JSONDecodeError("comments are not allowed", error.doc, error.pos)
    if not rest.strip():
        return json.JSONDecodeError("unexpected end of input", error.doc, len(before))
    return json.JSONDecodeError(error.msg.removesuffix(" at").removesuffix(" starting"), error.doc, error.pos)


def split_list(text: str) -> list[str]:
    """Returns the stripped, non-empty items of a list separated by commas or newlines."""
    return [item for part in re.split("[,\n]", text) if (item := part.strip())]


def keyword(text: str, words: Iterable[WordT]) -> WordT:
    """Returns the word that `text` names, ignoring case and surrounding whitespace. Raises ValueError."""
    known = {word.lower(): word for word in words}
    try:
        return known[text.strip().lower()]
    except KeyError:
        raise ValueError(f"{text!r} is not one of {', '.join(known.values())}") from None


def boolean(text: str) -> bool:
    """Parses true/false, yes/no, on/off or 1/0 in any letter case. Raises ValueError."""
    return _BOOLEANS[keyword(text, _BOOLEANS)]


def _valid_lines(file: IO[bytes], name: str) -> Iterator[tuple[int, str]]:
    for number, line in enumerate(stream_lines(file, name), 1):
        if problem := encoding_problem(line):
            raise _error(name, f"line {number:,}: {problem}")
        yield number, line


def _error(name: str, cause: str) -> TextFileError:
    return TextFileError(errno.EILSEQ, cause, name)


def _peek(file: IO[bytes] | gzip.GzipFile) -> tuple[bytes, IO[bytes]]:
    """Returns the first bytes, and a stream that still starts with them. Works on pipes."""
    head = file.read(_HEAD_BYTES)
    return head, io.BufferedReader(_Prefixed(head, file))


class _Prefixed(io.RawIOBase):
    """Reads `head`, then `rest`. Closing it leaves `rest` open."""

    def __init__(self, head: bytes, rest: IO[bytes] | gzip.GzipFile) -> None:
        self._head = io.BytesIO(head)
        self._read = getattr(rest, "read1", rest.read)

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: Any) -> int:
        data = self._head.read(len(buffer)) or self._read(len(buffer))
        buffer[: len(data)] = data
        return len(data)
