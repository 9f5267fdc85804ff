"""Converts values between bytes and editable text, JSON or hexadecimal.

A form is offered only if the round trip through a browser is lossless, apart from whitespace in JSON.
"""

from __future__ import annotations

import json
import re
from collections.abc import Callable
from difflib import unified_diff
from typing import NamedTuple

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
    return json.loads(text)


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
    """Returns a key or id on one line. Invisible characters, including spaces that HTML drops, are
    escaped."""
    data = name.encode() if isinstance(name, str) else name
    text = _LOOKS_ESCAPED.sub(rb"\\x5c", data).decode(errors="backslashreplace")
    text = "".join(char if char.isprintable() else repr(char)[1:-1] for char in text)
    return _INVISIBLE_SPACE.sub(r"\\x20", text)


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


def difference(old: str, new: str) -> list[str]:
    """Returns the lines of a unified diff, without its file header."""
    before, after = old.splitlines(), new.splitlines()
    if max(len(before), len(after)) > _LINES_COMPARED_MAX:
        return [f"@ too large to compare: {len(before):,} lines before, {len(after):,} after"]
    return list(unified_diff(before, after, lineterm="", n=2))[2:]
