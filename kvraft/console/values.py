"""Converts values between bytes and editable text, JSON or hexadecimal.

A form is offered only if the round trip through a browser is lossless, apart from whitespace in JSON.
"""

from __future__ import annotations

import json
import re
from collections.abc import Callable
from difflib import unified_diff
from typing import NamedTuple, NoReturn

from kvraft.api.limits import REQUEST_BYTES_MAX
from kvraft.client import InvalidArgument
from kvraft.proxy.parsing import check_json

_BYTES_PER_LINE = 16
_LINES_COMPARED_MAX = 2_000
"""The time to compute a diff is quadratic in the number of lines."""
_JSON_TOKEN = re.compile(r'("(?:[^"\\]++|\\.)*+")|\s+')
_LINE_END = re.compile("\r\n?|\n")
_INVISIBLE_SPACE = re.compile(r"^ | $|(?<= ) ")
_LOOKS_ESCAPED = re.compile(rb"\\(?=[xuU][0-9a-f]{2})")
_ESCAPE = re.compile(r"\\(x[0-9a-f]{2}|u[0-9a-f]{4}|U00[01][0-9a-f]{5})")
_CONTROL = re.compile(r"[\0-\x08\x0b\x0c\x0e-\x1f\x7f-\x9f]")


class Form(NamedTuple):
    """A textual representation of bytes."""

    show: Callable[[bytes], str]
    """Raises ValueError."""
    read: Callable[[str], bytes]
    """Parses the text as browsers submit it, with CR LF line endings. Raises ValueError."""


def _show_text(value: bytes) -> str:
    text = value.decode()
    if _CONTROL.search(text):
        raise ValueError("browsers do not preserve control characters")
    return text


def _read_text(text: str) -> bytes:
    return text.replace("\r\n", "\n").encode()


def _parse_json(text: str) -> object:
    try:
        check_json(text.encode())
    except InvalidArgument:
        raise ValueError("it holds too many values; edit it as text") from None
    return json.loads(text, parse_constant=_refuse_constant)


def _refuse_constant(name: str) -> NoReturn:
    raise ValueError(f"{name} is not a JSON value")


def _show_json(value: bytes) -> str:
    text = _show_text(value)
    found, indented = _parse_json(text), ""
    for part in json.JSONEncoder(indent=2, ensure_ascii=False).iterencode(found):
        indented += part
        if len(indented) > REQUEST_BYTES_MAX:
            raise ValueError("it is nested too deeply to be indented")
    if not isinstance(found, dict | list) or _without_spaces(indented) != _without_spaces(text):
        raise ValueError("reformatting would change more than whitespace")
    return indented


def _read_json(text: str) -> bytes:
    _parse_json(text)
    return _without_spaces(text).encode()


def _without_spaces(text: str) -> str:
    return _JSON_TOKEN.sub(lambda token: token[1] or "", text)


def _show_hex(value: bytes) -> str:
    starts = range(0, len(value), _BYTES_PER_LINE)
    return "\n".join(value[start : start + _BYTES_PER_LINE].hex(" ") for start in starts)


FORMS = {
    "JSON": Form(_show_json, _read_json),
    "text": Form(_show_text, _read_text),
    "text with CR LF": Form(_show_text, str.encode),
    "hex": Form(_show_hex, bytes.fromhex),
}


def printable(name: bytes | str) -> str:
    """Returns a key or ID on one line, in the form that `read_key` or `read_id` accepts. Invisible
    characters, including spaces that HTML drops, are escaped."""
    # In a key, the escapes from \x80 on stand for bytes that are not UTF-8.
    short_max = 0xFF if isinstance(name, str) else 0x7F
    text = literal(name).decode(errors="backslashreplace")
    text = "".join(char if char.isprintable() else _escape(ord(char), short_max) for char in text)
    return _INVISIBLE_SPACE.sub(r"\\x20", text)


def _escape(code: int, short_max: int) -> str:
    if code <= short_max:
        return f"\\x{code:02x}"
    return f"\\u{code:04x}" if code <= 0xFFFF else f"\\U{code:08x}"


def literal(name: bytes | str) -> bytes:
    """Escapes the backslashes of a key or ID that would be read as the start of an escape."""
    return _LOOKS_ESCAPED.sub(rb"\\x5c", name.encode() if isinstance(name, str) else name)


def read_id(text: str) -> str:
    """Reverses `printable` for an ID. Raises ValueError."""
    return _ESCAPE.sub(lambda escape: chr(int(escape[1][1:], 16)), text).encode().decode()


def read_key(text: str) -> bytes:
    """Reverses `printable` for a key. Raises ValueError."""

    def unescape(escape: re.Match[str]) -> str:
        code = int(escape[1][1:], 16)
        return bytes([code]).decode(errors="surrogateescape") if escape[1][0] == "x" else chr(code)

    return _ESCAPE.sub(unescape, text).encode(errors="surrogateescape")


def editable_forms(value: bytes) -> dict[str, str]:
    """Returns a value in every form in which it can be edited, the best one first."""
    found: dict[str, str] = {}
    for name, form in FORMS.items():
        try:
            text = form.show(value)
            kept = name == "JSON" or form.read(_LINE_END.sub("\r\n", text)) == value
        except (ValueError, RecursionError):
            continue
        if kept and (text != found.get("text") or name == "hex"):
            found[name] = text
    return found


def read_value(form: str, text: str) -> bytes:
    """Returns the value that was typed in a form. Raises ValueError."""
    if form not in FORMS:
        raise ValueError(f"choose a format for the value: {', '.join(FORMS)}")
    try:
        return FORMS[form].read(text)
    except (ValueError, RecursionError) as error:
        raise ValueError(f"the value is not valid {form}: {error}") from None


def value_difference(old: bytes, new: bytes, preferred_form: str) -> list[str]:
    """Returns the diff of two values in the first form that shows a difference."""
    before, after = editable_forms(old), editable_forms(new)
    common = (form for form in (preferred_form, *FORMS) if form in before and form in after)
    return next((difference(before[form], after[form]) for form in common if before[form] != after[form]), [])


def difference(old: str, new: str) -> list[str]:
    """Returns the lines of a unified diff, without its file header."""
    before, after = (text.removesuffix("\n").split("\n") if text else [] for text in (old, new))
    if max(len(before), len(after)) > _LINES_COMPARED_MAX:
        return [f"@ too large to compare: {len(before):,} lines before, {len(after):,} after"]
    lines = list(unified_diff(before, after, lineterm="", n=2))[2:]
    if old.endswith("\n") != new.endswith("\n"):
        lines.append("+(final newline)" if new.endswith("\n") else "-(final newline)")
    return lines
