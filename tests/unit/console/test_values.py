"""Values on their way to a page and back."""

from __future__ import annotations

import json
import re

import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from kvraft.console.values import (
    FORMS,
    difference,
    editable_forms,
    literal,
    printable,
    read_id,
    read_key,
    read_value,
    value_difference,
)

TEXTS = st.text(st.characters(codec="utf-8")).map(str.encode)
OBJECTS = st.recursive(
    st.none() | st.booleans() | st.integers() | st.floats() | st.text(st.characters(codec="utf-8")),
    lambda inner: st.lists(inner) | st.dictionaries(st.text(st.characters(codec="utf-8")), inner),
).map(lambda found: json.dumps(found).encode())


def sent(text: str) -> str:
    """As a browser sends what is in a text area."""
    return re.sub("\r\n|\r|\n", "\r\n", text)


@given(st.binary() | TEXTS | OBJECTS)
@example(b"a\r\nb")
@example(b"a\rb\n")
@example(b"a\r\nb\n")
@example(b"\n")
@example(b'{"a":1e400}')
@example(b'{"a":1.10,"a":2}')
@example(b'{"a" : "b \\" c"}')
def test_unedited_value_round_trips_in_every_display_format(value: bytes) -> None:
    forms = editable_forms(value)
    assert "hex" in forms
    for name, text in forms.items():
        kept = FORMS[name].read(sent(text))
        spaces = rb"\s" if name == "JSON" else rb"$^"
        assert re.sub(spaces, b"", kept) == re.sub(spaces, b"", value), name


@pytest.mark.parametrize(
    ("value", "forms"),
    [
        (b'{"a": [1, 2]}', ["JSON", "text", "hex"]),
        (b"7", ["text", "hex"]),
        (b"a\nb", ["text", "hex"]),
        (b"a\r\nb", ["text with CR LF", "hex"]),
        (b"a\r\nb\n", ["hex"]),
        (b"\x1b[2J", ["hex"]),
        (b'{"a":1.10}', ["text", "hex"]),
    ],
)
def test_most_readable_display_format_comes_first(value: bytes, forms: list[str]) -> None:
    assert list(editable_forms(value)) == forms


def test_diff_is_by_line_and_limited_in_size() -> None:
    assert difference("a\nb", "a\nc") == ["@@ -1,2 +1,2 @@", " a", "-b", "+c"]
    assert difference("a\n" * 3_000, "b") == ["@ too large to compare: 3,000 lines before, 1 after"]


def test_invisible_characters_are_escaped() -> None:
    assert printable("a\n\u202eb".encode() + b"\xff") == "a\\x0a\\u202eb\\xff"


ESCAPE_LIKE = st.text("\\xuU0ac25 \xa0\n")


@given(st.binary() | TEXTS | ESCAPE_LIKE.map(str.encode))
@example(b"\xa0\xc2\xa0")
def test_a_key_can_be_typed_as_it_is_shown(key: bytes) -> None:
    assert read_key(printable(key)) == key
    assert read_key(literal(key).decode(errors="surrogateescape")) == key


@given(st.text(st.characters(codec="utf-8")) | ESCAPE_LIKE)
@example("bob\\x20")
def test_an_id_can_be_typed_as_it_is_shown(name: str) -> None:
    assert read_id(printable(name)) == name
    assert read_id(literal(name).decode()) == name


@pytest.mark.parametrize("text", ["NaN", '{"a": Infinity}', "[-Infinity]"])
def test_json_has_no_constants_of_javascript(text: str) -> None:
    with pytest.raises(ValueError, match="not valid JSON"):
        read_value("JSON", text)


@given(TEXTS, TEXTS, st.sampled_from(list(FORMS)))
@example(b"a", b"a\n", "text")
@example(b"", b"\n", "text")
@example(b'{"a":1}\n', b'{"a":1}', "JSON")
@example("a\u2028b".encode(), b"a\nb", "text")
def test_every_change_shows_a_difference(old: bytes, new: bytes, form: str) -> None:
    assert bool(value_difference(old, new, form)) == (old != new)
