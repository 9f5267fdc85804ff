"""Digests, ranges and the headers that keep uploaded content inert."""

from __future__ import annotations

import base64

import pytest

from kvraft.client import InvalidArgument
from kvraft.gateway.media_headers import of_download, range_of, sha256_of
from kvraft.proxy.problems import Problem
from kvraft.v1 import media_pb2

DIGEST = bytes(range(32))
HEADER = {"content-digest": f"sha-512=:AA==:, sha-256=:{base64.b64encode(DIGEST).decode()}:"}


@pytest.mark.parametrize(
    ("header", "span"),
    [
        ("bytes=0-0", (0, 1)),
        ("bytes=3-", (3, 10)),
        ("bytes=3-99", (3, 10)),
        ("bytes=-4", (6, 10)),
        ("bytes=-99", (0, 10)),
        *(
            (ignored, None)
            for ignored in ("", "bytes=-", "bytes=5-4", "bytes=0-1,3-4", "lines=0-1", "bytes=²-")
        ),
    ],
)
def test_http_range_header_is_parsed(header: str, span: tuple[int, int] | None) -> None:
    assert range_of({"range": header}, 10, '"tag"') == span
    assert range_of({"range": header, "if-range": 'W/"tag"'}, 10, '"tag"') is None


@pytest.mark.parametrize("header", ["bytes=10-", "bytes=10-20", "bytes=-0"])
def test_a_range_outside_the_file_is_refused(header: str) -> None:
    with pytest.raises(Problem) as refused:
        range_of({"range": header}, 10, '"tag"')
    assert (refused.value.status, refused.value.headers["Content-Range"]) == (416, "bytes */10")


def test_the_digest_is_in_the_query_or_a_header_and_they_must_agree() -> None:
    assert sha256_of(DIGEST.hex().upper().encode(), {}) == sha256_of(b"", HEADER) == DIGEST
    for parameter, headers in ((b"", {}), (b"00", {}), (b"00" * 32, HEADER)):
        with pytest.raises(InvalidArgument):
            sha256_of(parameter, headers)


@pytest.mark.parametrize(
    ("mime_type", "served"),
    [
        ("IMAGE/PNG", "image/png"),
        *((each, each) for each in ("audio/mp3", "audio/m4a", "audio/x-m4a", "audio/amr", "audio/3gpp")),
        ("audio/AMR-WB", "audio/amr-wb"),
        ("video/mp4;x=1,text/html", "video/mp4"),
        *(
            (active, "application/octet-stream")
            for active in (
                "image/svg+xml",
                "text/html",
                "application/xhtml+xml",
                "text/xml",
                "application/pdf",
            )
        ),
    ],
)
def test_only_passive_types_are_served_inline(mime_type: str, served: str) -> None:
    headers = of_download(media_pb2.Media(media_id="f", ref={"mime_type": mime_type}))
    assert headers["Content-Type"] == served
    assert headers["Content-Disposition"].startswith("attachment") == (served == "application/octet-stream")


@pytest.mark.parametrize(
    ("mime_type", "file_name", "disposition"),
    [
        ("image/png", "", "inline"),
        ("application/pdf", "", 'attachment; filename="f"'),
        ("image/png", "my cat.png", 'inline; filename="my cat.png"'),
        ("text/html", "€ rates", "attachment; filename=\"_ rates\"; filename*=UTF-8''%E2%82%AC%20rates"),
        ("text/html", 'a";x=%41', "attachment; filename=\"a__x=_41\"; filename*=UTF-8''a%22%3Bx%3D%2541"),
        ("text/html", "a\r\nb\\", "attachment; filename=\"a__b_\"; filename*=UTF-8''a%0D%0Ab%5C"),
    ],
)
def test_a_file_name_stays_one_parameter(mime_type: str, file_name: str, disposition: str) -> None:
    media = media_pb2.Media(media_id="f", ref={"mime_type": mime_type}, file_name=file_name)
    assert of_download(media)["Content-Disposition"] == disposition
