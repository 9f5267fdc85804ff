"""Every common way to save a text file reads as the same text, and no read exceeds its limit."""

from __future__ import annotations

import gzip
import io
import json
import lzma
from pathlib import Path
from typing import Any

import pytest

from kvraft.api import text_files

TEXT = "first é\n\n  third 😀\u2028same line\n"
LIMIT = 1_000


class Pipe(io.RawIOBase):
    """Delivers its data in pieces, and then `filler` without end."""

    def __init__(self, data: bytes, filler: bytes = b"", piece_bytes: int = 1 << 16) -> None:
        self._data, self._filler, self._piece_bytes = io.BytesIO(data), filler, piece_bytes
        self.taken_bytes = 0

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: Any) -> int:
        size = min(len(buffer), self._piece_bytes)
        piece = self._data.read(size) or self._filler * size
        buffer[: len(piece)] = piece
        self.taken_bytes += len(piece)
        return len(piece)


def text_of(data: bytes) -> str:
    return text_files.read_text("name", LIMIT, io.BytesIO(data))


@pytest.mark.parametrize(
    ("encoding", "bom"), [("utf-8", ""), *((each, "\ufeff") for each in ("utf-8", "utf-16-le", "utf-16-be"))]
)
def test_text_reader_handles_encodings_line_endings_and_gzip(tmp_path: Path, encoding: str, bom: str) -> None:
    file, lines = tmp_path / "text", TEXT.split("\n")[:-1]
    for newline in ("\n", "\r\n", "\r"):
        data = (bom + TEXT.replace("\n", newline)).encode(encoding)
        for stored in (data, gzip.compress(data)):
            file.write_bytes(stored)
            assert text_files.read_text(file, LIMIT) == TEXT
            assert list(text_files.stream_lines(file)) == lines
            assert text_of(stored * 2) == TEXT * 2
            slow = io.BufferedReader(Pipe(stored * 2, piece_bytes=1))
            assert list(text_files.stream_lines("pipe", slow)) == lines * 2


@pytest.mark.parametrize("text", ["", "a", "ab", "abc"])
def test_files_shorter_than_a_bom_are_read(text: str) -> None:
    assert text_of(text.encode()) == text


UNDECODABLE = {
    "cp1252": ("ok\ncafé\n".encode("cp1252"), "line 2: invalid byte 0xe9 in column 4"),
    "truncated-bom": (b"\xef\xbb", "line 1: invalid byte 0xef"),
    "truncated-utf-16": (TEXT.encode("utf-16")[:-1], "invalid utf-16-le after 2 lines"),
    "truncated-gzip": (gzip.compress(TEXT.encode())[:-6], "damaged gzip data"),
    "xz": (lzma.compress(TEXT.encode()), "compressed with xz"),
    **{
        each: (TEXT.encode(each), "binary data, UTF-32, or UTF-16 without a byte order mark")
        for each in ("utf-16-le", "utf-16-be", "utf-32", "utf-32-le", "utf-32-be")
    },
}


@pytest.mark.parametrize(("data", "cause"), UNDECODABLE.values(), ids=UNDECODABLE)
def test_an_undecodable_file_is_rejected_with_the_cause(data: bytes, cause: str) -> None:
    with pytest.raises(OSError, match=f"^name: {cause}"):
        text_of(data)


@pytest.mark.parametrize("store", [bytes, gzip.compress])
def test_the_limit_is_exact_also_after_decompression(store: Any) -> None:
    assert text_of(store(b"x" * LIMIT)) == "x" * LIMIT
    with pytest.raises(OSError, match=r"^name: too large: the limit is 1,000 bytes"):
        text_of(store(b"x" * (LIMIT + 1)))


def test_a_large_file_is_refused_before_it_is_read(tmp_path: Path) -> None:
    (tmp_path / "large").write_bytes(bytes(LIMIT + 1))
    with (tmp_path / "large").open("rb") as file:
        with pytest.raises(OSError, match="too large"):
            text_files.read_bytes("large", LIMIT, file)
        assert file.tell() == 0
        file.seek(1)  # as in `(head -c 1; kvctl put key) < large`
        assert text_files.read_bytes("large", LIMIT, file) == bytes(LIMIT)


def test_an_endless_pipe_is_read_only_to_the_limit() -> None:
    pipe = Pipe(b"", b"\0", piece_bytes=1)
    with pytest.raises(OSError, match=r"^pipe: too large"):
        text_files.read_text("pipe", LIMIT, io.BufferedReader(pipe))
    assert pipe.taken_bytes == LIMIT + 1


def test_an_endless_line_is_read_only_to_the_limit() -> None:
    longest = b"x" * text_files.LINE_CHARACTERS_MAX
    pipe = Pipe(longest + b"\n", b"y")
    lines = text_files.stream_lines("pipe", io.BufferedReader(pipe))
    assert len(next(lines)) == len(longest)
    with pytest.raises(OSError, match=r"^pipe: line 2 is too long: the limit is 16,777,216 .* JSON Lines"):
        next(lines)
    assert pipe.taken_bytes < 2 * len(longest) + (1 << 20)


@pytest.mark.parametrize("depth", [101, 400, 5_000])
def test_deep_nesting_is_refused(depth: int) -> None:
    arrays = "[" * depth + "]" * depth
    for text in (f"a = {arrays}", f"a = {'{a = ' * depth}1{'}' * depth}", f"{'a.' * depth}a = 1"):
        with pytest.raises(ValueError, match="nested too deeply; at most 100 levels"):
            text_files.parse_toml(text)
    for text in (arrays, '{"a":' * depth):
        with pytest.raises(ValueError, match="nested too deeply; at most 100 levels"):
            text_files.parse_json(text)


def test_json_is_counted_before_it_is_parsed_but_not_within_strings(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(text_files, "JSON_TOKENS_MAX", 1_000)
    document = [['\\"[{,' * 1_000, "\\"], *([] for _ in range(200))]
    assert text_files.parse_json(json.dumps(document)) == document
    with pytest.raises(ValueError, match="more than 1,000 strings, brackets and commas"):
        text_files.parse_json(json.dumps([0] * 1_001))


def test_pem_is_normalized(tmp_path: Path) -> None:
    block = b"\xef\xbb\xbf-----BEGIN X-----\r\n  AAAA \r\n\r\n-----END X-----"
    (tmp_path / "pem").write_bytes(b"# caf\xe9\n" + block * 2)
    clean = b"-----BEGIN X-----\nAAAA\n-----END X-----\n"
    assert text_files.read_pem(tmp_path / "pem") == b"# caf?\n" + clean * 2


def test_lists_and_keywords_are_parsed() -> None:
    assert text_files.split_list(" a:1, b:2,\r\nc:3,") == ["a:1", "b:2", "c:3"]
    assert text_files.keyword(" INFO\r", ["debug", "info"]) == "info"
    assert [text_files.boolean(each) for each in ("False", "YES", "0")] == [False, True, False]
    with pytest.raises(ValueError, match="'maybe' is not one of true"):
        text_files.boolean("maybe")
