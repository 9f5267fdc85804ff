"""The commands, settings, chart values, routes, errors, metrics and device protocol of 0.9.0 remain."""

from __future__ import annotations

import json
from pathlib import Path

import click
import pytest

from kvraft.gateway import chat_module
from kvraft.gateway.devices import endpoints, json_frames
from kvraft.proxy import problems as http_problems
from tests.compat import surface
from tests.compat.breaks import problems


@pytest.fixture(scope="module")
def today() -> set[str]:
    return surface.facts()


def _breaks(before: set[str]) -> list[str]:
    return surface.breaks(before, surface.facts())


def test_the_surface_of_the_last_release_is_kept(today: set[str]) -> None:
    assert problems("surface", surface.breaks(surface.released(), today)) == []


def test_a_removed_flag_and_a_new_required_flag_are_detected(
    today: set[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    serve = surface.kvraft_command.commands["serve"]
    kept = [each for each in serve.params if "--segment-bytes" not in each.opts]
    monkeypatch.setattr(serve, "params", [*kept, click.Option(["--zone"], required=True)])
    assert _breaks(today) == [
        "new: command kvraft serve requires --zone",
        "removed: command kvraft serve --segment-bytes VALUE",
    ]


def _remove_key(monkeypatch: pytest.MonkeyPatch, key: str) -> None:
    declared = surface.declared
    monkeypatch.setattr(surface, "declared", lambda cls: {k: v for k, v in declared(cls).items() if k != key})


def test_a_removed_config_key_is_detected(today: set[str], monkeypatch: pytest.MonkeyPatch) -> None:
    _remove_key(monkeypatch, "slow_call_ms")
    assert _breaks(today) == ["removed: config slow_call_ms", "removed: variable KVRAFT_SLOW_CALL_MS"]


def test_a_removed_gateway_key_and_a_removed_init_flag_are_detected(
    today: set[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    context = click.Context(surface.kvraft_command)
    init = surface.kvraft_command.get_command(context, "init")
    _remove_key(monkeypatch, "workers")
    monkeypatch.setattr(init, "params", [each for each in init.params if "--issuer" not in each.opts])
    assert _breaks(today) == [
        "removed: command kvraft init --issuer VALUE",
        "removed: gateway-config workers",
        "removed: variable KVRAFT_WORKERS",
    ]


def test_changed_chart_values_are_detected(
    today: set[str], monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    schema = json.loads(surface.CHART_SCHEMA.read_text())
    values = schema["properties"]
    del values["gateway"]["properties"]["workers"]
    values["balance"]["properties"]["by"]["enum"].remove("count")
    values["image"]["required"] = ["tag"]
    monkeypatch.setattr(surface, "CHART_SCHEMA", tmp_path / "schema.json")
    surface.CHART_SCHEMA.write_text(json.dumps(schema))
    assert _breaks(today) == [
        "new: chart values.image requires tag",
        "removed: chart values.balance.by=count",
        "removed: chart values.gateway.workers",
        "removed: chart values.gateway.workers type=integer",
    ]


def test_a_changed_device_protocol_is_detected(today: set[str], monkeypatch: pytest.MonkeyPatch) -> None:
    read, write = json_frames.read_frame, json_frames.write_frame
    monkeypatch.setattr(endpoints, "SOCKET_PATH", "/v1/devices")
    monkeypatch.setattr(endpoints, "JSON", "kvraft.json")
    monkeypatch.setitem(http_problems._OF_REASONS, "SESSION_SUPERSEDED", 410)
    monkeypatch.setattr(json_frames, "read_frame", lambda text: read(text.replace(b'"ping"', b'"echo"')))
    monkeypatch.setattr(json_frames, "write_frame", lambda *each: write(*each).replace('g":"1"', 'g":1'))
    assert _breaks(today) == [
        'removed: device accepts {"ping": "1"}',
        "removed: device close SESSION_SUPERSEDED 4409",
        'removed: device sends frame.pong "1"',
        "removed: device subprotocol json kvraft.v1.json",
        "removed: device websocket /v1/device",
    ]


def test_a_changed_chat_module_is_detected(
    today: set[str], monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    (tmp_path / "chat.js").write_text(chat_module.FILE.read_text().replace(" as connect,", " as open,"))
    monkeypatch.setattr(chat_module, "FILE", tmp_path / "chat.js")
    monkeypatch.setattr(chat_module, "PATH", "/chat.js")
    assert _breaks(today) == ["removed: chat.js export connect", "removed: route gateway /v1/chat.js"]
