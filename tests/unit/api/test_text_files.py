"""Every common way to save a text file reads as the same text."""

from __future__ import annotations

import gzip
import lzma
from pathlib import Path

import pytest

from kvraft.api import text_files

TEXT = "first é\n\n  third 😀\u2028same line\n"


@pytest.mark.parametrize("encoding", ["utf-8", "utf-16-le", "utf-16-be", "utf-32-le", "utf-32-be"])
@pytest.mark.parametrize("bom", ["", "\ufeff"])
def test_text_reader_handles_encodings_line_endings_and_gzip(tmp_path: Path, encoding: str, bom: str) -> None:
    file = tmp_path / "text"
    for newline in ("\n", "\r\n", "\r"):
        data = (bom + TEXT.replace("\n", newline)).encode(encoding)
        for stored in (data, gzip.compress(data)):
            file.write_bytes(stored)
            assert text_files.read_text(file) == TEXT
            assert list(text_files.read_lines(file)) == [(1, "first é"), (3, "third 😀\u2028same line")]
            assert text_files.decode(stored * 2, "concatenated") == TEXT * 2


@pytest.mark.parametrize("text", ["", "a", "ab", "abc"])
def test_files_shorter_than_a_bom_are_read(text: str) -> None:
    assert text_files.decode(text.encode(), "short") == text


@pytest.mark.parametrize(
    ("data", "cause"),
    [
        ("ok\ncafé\n".encode("cp1252"), "line 2: invalid byte 0xe9 in column 4"),
        (b"\xef\xbb", "line 1: invalid byte 0xef"),
        (TEXT.encode("utf-16")[:-1], "invalid utf-16-le after 2 lines"),
        (gzip.compress(TEXT.encode())[:-6], "damaged gzip data"),
        (lzma.compress(TEXT.encode()), "compressed with xz"),
    ],
    ids=["cp1252", "truncated-bom", "truncated-utf-16", "truncated-gzip", "xz"],
)
def test_an_undecodable_file_is_rejected_with_the_cause(data: bytes, cause: str) -> None:
    with pytest.raises(OSError, match=f"^name: {cause}"):
        text_files.decode(data, "name")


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
