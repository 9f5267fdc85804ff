"""Reads the files that users supply: configuration, PEM, tokens, keys, values and JSON Lines.

Every read has a limit, which also holds for a pipe, a device and the contents of a gzip file. Text is UTF-8,
or UTF-16 with a byte order mark (BOM); has LF, CRLF or CR line endings; and is plain or gzip.
"""

from __future__ import annotations

import errno
import gzip
import io
import json
import os
import re
import stat
import zlib
from collections.abc import Iterable, Iterator
from contextlib import AbstractContextManager, nullcontext, suppress
from typing import IO, Any, TypeVar

WordT = TypeVar("WordT", bound=str)
StrPath = str | os.PathLike[str]

SETTINGS_BYTES_MAX = 1 << 20
"""Maximum size of a configuration, policy, environment, token or secret file."""
KEYS_BYTES_MAX = 8 << 20
"""Maximum size of a PEM file, a JSON Web Key Set or a backup key."""
DOCUMENT_BYTES_MAX = 32 << 20
"""Maximum size of a transaction, a shard plan or `initial_auth_file`. Escapes can take 6 times a request."""
LINE_CHARACTERS_MAX = 16 << 20
"""Maximum length of a line in JSON Lines. The largest value takes half of that, escaped and in base64."""
DEPTH_MAX = 100
"""Maximum nesting depth of JSON and TOML."""
JSON_TOKENS_MAX = 1_000_000
"""Maximum strings, brackets and commas in JSON. Parsed, each can take 30 times its size."""

_BLOCK_BYTES = 64 << 10
_GZIP = b"\x1f"
"""The first byte of gzip data, with which no text begins. A pipe may not have delivered the second yet."""
_UNSUPPORTED = {b"PK\x03\x04": "zip", b"\xfd7zX": "xz", b"\x28\xb5\x2f\xfd": "zstd", b"BZh9": "bzip2"}
_SURROGATE = "[\ud800-\udfff]"
_JSON_PIECE = r'"(?:[^"\\]++|\\.)*+"?|([\[{])|([]}])|,'
_TOO_DEEP = f"nested too deeply; at most {DEPTH_MAX} levels are allowed"
_BOOLEANS = {
    **dict.fromkeys(("true", "yes", "on", "1"), True),
    **dict.fromkeys(("false", "no", "off", "0"), False),
}


class TextFileError(OSError):
    """A file is too large or cannot be decoded. `strerror` has the cause, as for any other read error."""

    def __str__(self) -> str:
        return f"{self.filename}: {self.strerror}"


def read_bytes(path: StrPath, bytes_max: int, opened: IO[bytes] | None = None) -> bytes:
    """Returns the contents of a file. `opened` is the file if the caller has opened it. Raises OSError."""
    with _open(path, opened) as file:
        if _known_size(file) > bytes_max or len(data := file.read(bytes_max + 1)) > bytes_max:
            raise _too_large(path, bytes_max)
        return data


def read_key(path: StrPath) -> bytes:
    """Returns the exact bytes of a key file. Raises OSError."""
    return read_bytes(path, KEYS_BYTES_MAX)


def read_text(path: StrPath, bytes_max: int, opened: IO[bytes] | None = None) -> str:
    """Returns the text of a file with LF line endings and no BOM. Raises OSError."""
    text = read_unchecked(path, bytes_max, opened)
    if problem := _first_encoding_problem(text):
        raise _error(path, problem)
    return text


def read_unchecked(
    path: StrPath, bytes_max: int, opened: IO[bytes] | None = None, *, keep_line_endings: bool = False
) -> str:
    """Like `read_text`, with invalid bytes as lone surrogates."""
    stored = io.BytesIO(read_bytes(path, bytes_max, opened))
    text = "".join(_decoded(stored, path, bytes_max, keep_line_endings=keep_line_endings))
    return text.lstrip("\ufeff").replace("\n\ufeff", "\n")  # concatenated files have one BOM each


def read_settings(path: StrPath) -> str:
    """Returns the text of a configuration, environment, token or secret file. Raises OSError."""
    return read_text(path, SETTINGS_BYTES_MAX)


def read_pem(path: StrPath) -> bytes:
    """Returns a PEM file as TLS libraries require it: ASCII, without indentation or blank lines. Comments
    around the blocks may be in any encoding. Raises OSError."""
    lines = map(str.strip, io.StringIO(read_unchecked(path, KEYS_BYTES_MAX)))
    text = "\n".join([*filter(None, lines), ""])
    # Files that were concatenated without a final newline.
    text = re.sub("-----\ufeff?-----BEGIN", "-----\n-----BEGIN", text)
    # The headers of a traditional encrypted key must end with a blank line.
    text = re.sub(r"(?m)^DEK-Info:.*\n", "\\g<0>\n", text)
    return text.encode("ascii", "replace")


def stream_lines(path: StrPath, opened: IO[bytes] | None = None) -> Iterator[str]:
    """Yields every line of a JSON Lines file, without its ending. Invalid bytes become lone surrogates so
    that the caller can skip a single line: check each with `encoding_problem`. Raises OSError."""
    number, line = 1, ""
    with _open(path, opened) as file:
        for text in _decoded(file, path):
            rest, *following = text.split("\n")
            line += rest
            if len(line) > LINE_CHARACTERS_MAX:
                cause = (
                    f"line {number:,} is too long: the limit is {LINE_CHARACTERS_MAX:,} characters. The "
                    "format is JSON Lines, with one object per line (`jq -c '.[]'` converts an array)"
                )
                raise TextFileError(errno.EFBIG, cause, str(path))
            for start in following:
                yield line.lstrip("\ufeff")
                number, line = number + 1, start
    if line:
        yield line.lstrip("\ufeff")


def encoding_problem(line: str) -> str | None:
    """Returns why a line from `stream_lines` is not valid text, or None."""
    found = None if line.isascii() else re.search(_SURROGATE, line)
    if found is None:
        return None
    code = ord(found[0])
    what = f"byte 0x{code & 0xFF:02x}" if 0xDC80 <= code <= 0xDCFF else f"surrogate U+{code:04X}"
    return f"invalid {what} in column {found.start() + 1}; save the file as UTF-8"


def parse_toml(text: str) -> dict[str, Any]:
    """Parses a TOML document. Raises ValueError, with the line of a syntax error or a repeated key."""
    import tomllib  # kvctl starts without it

    with suppress(RecursionError):
        try:
            table = tomllib.loads(text)
        except tomllib.TOMLDecodeError as error:
            match = re.search(r"\(at line (\d+), (column \d+)\)$", str(error))  # otherwise at the end
            number, column = match.groups() if match else (text.rstrip().count("\n") + 1, "its end")
            cause = str(error).rpartition(" (at ")[0]
            raise ValueError(f"line {number}: invalid TOML: {cause}, at {column}") from None
        level: list[Any] = [table]
        for _ in range(DEPTH_MAX):  # dotted keys nest without recursion
            containers = (each.values() if isinstance(each, dict) else each for each in level)
            level = [each for values in containers for each in values if isinstance(each, dict | list)]
        if not level:
            return table
    raise ValueError(f"the document is {_TOO_DEEP}")


def parse_json(text: str) -> Any:
    """Parses a JSON document. Raises ValueError with the cause, and the line and column of a syntax error."""
    if problem := _first_encoding_problem(text):
        raise ValueError(problem)
    try:
        check_json_size(text)
        return json.loads(text, object_pairs_hook=unique_fields, parse_constant=_no_number)
    except json.JSONDecodeError as error:
        found = json_problem(error)
        raise ValueError(f"line {found.lineno:,}, column {found.colno}: invalid JSON: {found.msg}") from None
    except JsonValueError:
        raise
    except ValueError:
        raise ValueError("a number has too many digits") from None


def check_json_size(text: str) -> None:
    """Raises JsonValueError if parsing would take too much stack or memory."""
    if text.count("[") + text.count("{") <= DEPTH_MAX and len(text) <= JSON_TOKENS_MAX:
        return
    depth = 0
    for count, token in enumerate(re.finditer(_JSON_PIECE, text), 1):
        depth += bool(token[1]) - bool(token[2])
        if depth > DEPTH_MAX:
            raise JsonValueError(f"the JSON is {_TOO_DEEP}")
        if count > JSON_TOKENS_MAX:
            raise JsonValueError(f"the JSON has more than {JSON_TOKENS_MAX:,} strings, brackets and commas")


class JsonValueError(ValueError):
    """JSON exceeds a limit, or has a value that Python's parser would accept or silently drop."""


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


def _open(path: StrPath, opened: IO[bytes] | None) -> AbstractContextManager[IO[bytes]]:
    return open(path, "rb") if opened is None else nullcontext(opened)


def _known_size(file: IO[bytes]) -> int:
    """Returns the bytes that remain of a regular file, or 0."""
    with suppress(OSError):  # it has no descriptor
        if stat.S_ISREG((status := os.fstat(file.fileno())).st_mode):
            return status.st_size - file.tell()
    return 0


def _decoded(
    file: Any, path: StrPath, bytes_max: int | None = None, *, keep_line_endings: bool = False
) -> Iterator[str]:
    """Yields the text of a binary file in pieces, as it arrives. `bytes_max` applies after decompression."""
    import webencodings  # kvctl starts without it

    decoder: Any = webencodings.IncrementalDecoder("utf-8", "surrogateescape")
    decoder = io.IncrementalNewlineDecoder(decoder, translate=not keep_line_endings)
    stream = file if hasattr(file, "peek") else io.BufferedReader(file)
    if stream.peek(1).startswith(_GZIP):
        stream = gzip.GzipFile(fileobj=stream)
    size_bytes = lines = 0
    try:
        while True:
            block = stream.read1(_BLOCK_BYTES)
            text = decoder.decode(block, final=not block)
            if not size_bytes:
                _check_start(path, block, text)
            size_bytes, lines = size_bytes + len(block), lines + text.count("\n")
            if bytes_max is not None and size_bytes > bytes_max:
                raise _too_large(path, bytes_max)
            yield text
            if not block:
                return
    except (EOFError, zlib.error, gzip.BadGzipFile) as error:
        raise _error(path, f"damaged gzip data after {lines:,} lines: {error}") from None
    except UnicodeDecodeError as error:
        raise _error(path, f"invalid {error.encoding} after {lines:,} lines: {error.reason}") from None


def _check_start(path: StrPath, block: bytes, text: str) -> None:
    """Names the cause if no line could be read, which an import would otherwise skip one by one."""
    if compression := _UNSUPPORTED.get(block[:4]):
        raise _error(path, f"compressed with {compression}; decompress it or use gzip")
    if len(start := text[:4]) == 4 and 0 < start.count("\0") < 4:
        raise _error(path, "binary data, UTF-32, or UTF-16 without a byte order mark; save it as UTF-8")


def _first_encoding_problem(text: str) -> str | None:
    found = None if text.isascii() else re.search(_SURROGATE, text)
    if found is None:
        return None
    number, start = text.count("\n", 0, found.start()) + 1, text.rfind("\n", 0, found.start()) + 1
    return f"line {number:,}: {encoding_problem(text[start : found.end()])}"


def _too_large(path: StrPath, bytes_max: int) -> TextFileError:
    return TextFileError(errno.EFBIG, f"too large: the limit is {bytes_max:,} bytes", str(path))


def _error(path: StrPath, cause: str) -> TextFileError:
    return TextFileError(errno.EILSEQ, cause, str(path))
