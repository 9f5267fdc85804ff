"""What the WebSocket workaround assumes about the internals of `websockets`. Run it to raise the bound."""

from __future__ import annotations

import gc
import tomllib
import weakref
from importlib.metadata import version
from pathlib import Path

from packaging.requirements import Requirement
from websockets.protocol import SERVER, Protocol

from kvraft.proxy.h2corn_workarounds import websocket
from tests.unit.proxy.test_web_server import BINARY, CLOSE, MASK, PING, TEXT, fragments, frame


def test_the_minor_version_is_bounded() -> None:
    project = tomllib.loads((Path(__file__).parents[3] / "pyproject.toml").read_text())["project"]
    tested = version("websockets")
    for extra in ("gateway", "console"):
        required = map(Requirement, project["optional-dependencies"][extra])
        (allowed,) = (each.specifier for each in required if each.name == "websockets")
        assert tested in allowed
        assert f"{tested.partition('.')[0]}.999" not in allowed


def test_the_parser_shows_whether_it_is_between_messages() -> None:
    """Otherwise the fast path could take a payload for a frame."""
    first, last = fragments(TEXT, b"a" * 130, b"")
    messages = [frame(BINARY), frame(PING, b"a"), first + frame(PING) + last, frame(TEXT, b"b" * 130)]
    data = b"".join(messages)
    ends = {len(b"".join(messages[:count])) for count in range(len(messages) + 1)}
    bytewise = websocket._Protocol(SERVER)
    for cut in range(1, len(data) + 1):
        at_once = websocket._Protocol(SERVER)
        at_once.receive_data(data[:cut])
        bytewise.receive_data(data[cut - 1 : cut])
        assert at_once.is_between_messages == bytewise.is_between_messages == (cut in ends)


def test_a_close_frame_may_interrupt_a_message() -> None:
    parser = websocket._Protocol(SERVER)
    parser.receive_data(frame(TEXT, b"a", fin=False) + frame(CLOSE, (4_000).to_bytes(2)))
    assert (parser.eof_sent, parser.close_rcvd.code, parser.close_sent.code) == (True, 4_000, 4_000)


def test_each_pending_pong_is_one_write() -> None:
    parser = Protocol(SERVER)
    parser.receive_data(frame(PING, b"1") + frame(PING, b"2"))
    del parser.writes[:-1]
    assert parser.data_to_send() == [b"\x8a\x012"]


def test_closing_the_parser_frees_it_without_a_collection() -> None:
    gc.disable()
    try:
        for data in (frame(BINARY, bytes(200))[:100], frame(CLOSE)):
            parser = Protocol(SERVER)
            parser.receive_data(data)
            parser.parser.close()
            reference, parser = weakref.ref(parser), None
            assert reference() is None
    finally:
        gc.enable()


def test_unmasking_returns_bytes() -> None:
    unmasked = websocket.apply_mask(frame(BINARY, b"hello")[6:], MASK)
    assert (type(unmasked), unmasked) == (bytes, b"hello")
