"""The conformance kit matches the protos, the gateway and its README. The chat SDK's tests run it."""

from __future__ import annotations

import base64
import json
import re
from pathlib import Path
from typing import Any

import pytest
from google.protobuf import json_format, message_factory
from google.protobuf.message import Message

from clients.conformance.kit import frames
from clients.conformance.kit.driver import Driver, Violation
from clients.conformance.kit.gateway import error as device_error
from kvraft.api.reasons import Reason
from kvraft.gateway.devices.json_frames import read_frame, write_frame
from kvraft.v1 import history_pb2
from kvraft.v1.device_pb2 import ConnectDeviceRequest, ConnectDeviceResponse, DeviceError

KIT = Path(__file__).parents[2] / "clients" / "conformance"
SCENARIOS = sorted(KIT.glob("*.json"))
METHODS = history_pb2.DESCRIPTOR.services_by_name["HistoryService"].methods_by_name


def messages_of(scenario: Path) -> list[Message]:
    """Parses every protobuf message. An unknown field or a wrong type raises ParseError."""
    typed: list[tuple[Any, type[Message]]] = []
    for step in json.loads(scenario.read_text())["steps"]:
        typed += [
            (step.get("connect"), ConnectDeviceResponse.Ready),
            (step.get("frame"), ConnectDeviceResponse),
            (step.get("expect", {}).get("hello"), ConnectDeviceRequest.Hello),
        ]
        if rule := step.get("serve") or step.get("hold"):
            method = METHODS[rule["method"]]
            typed += [
                (rule.get("request"), message_factory.GetMessageClass(method.input_type)),
                (rule.get("response"), message_factory.GetMessageClass(method.output_type)),
                (rule.get("error"), DeviceError),
            ]
    return [json_format.ParseDict(value, kind()) for value, kind in typed if value is not None]


@pytest.mark.parametrize("scenario", SCENARIOS, ids=lambda path: path.stem)
def test_a_scenario_has_valid_messages_and_documented_steps(scenario: Path) -> None:
    for error in (each for each in messages_of(scenario) if isinstance(each, DeviceError)):
        assert error.reason in Reason.__members__
    steps = json.loads(scenario.read_text())["steps"]
    keys = {key for step in steps for key in (*step, *step.get("expect", ()))}
    assert {"expect"} < keys <= set(re.findall(r"(?m)^\| `(\w+)`", (KIT / "README.md").read_text()))


def test_the_scenarios_use_every_field_of_a_synchronize_response() -> None:
    """A new field needs a scenario, because every client has to handle it."""
    kinds = history_pb2.SynchronizeResponse, history_pb2.ConversationChange
    responses = [each for path in SCENARIOS for each in messages_of(path) if isinstance(each, kinds[0])]
    parts = [part for response in responses for part in (response, *response.changes)]
    used = {field.name for part in parts for field, _ in part.ListFields()}
    assert used == {field.name for kind in kinds for field in kind.DESCRIPTOR.fields} - {"header"}


def test_the_kit_writes_json_frames_as_the_gateway_does() -> None:
    entry = {
        "revision": 3,
        "message": {"userId": "ann", "payload": "aGk=", "editTime": "2030-01-01T00:00:00Z"},
    }
    frame = {
        "ready": {"epoch": 9},
        "results": [
            {"id": 1, "method": "ListHistory", "response": {"entries": [entry]}},
            {"id": 2, "method": "MarkRead", "error": device_error("SESSION_OPEN", metadata={"epoch": "7"})},
        ],
        "deliveries": [entry],
        "pong": 5,
    }
    (text,), (binary,) = (frames.encode(frame, is_binary=each, splits=False) for each in (False, True))
    expected = write_frame(base64.b64decode(binary), {1: history_pb2.ListHistoryResponse})
    assert json.loads(text) == json.loads(expected)


def test_the_kit_reads_json_frames_as_the_gateway_does() -> None:
    call = {"id": 1, "method": "MarkRead", "request": {"user_id": "ann", "throughRevision": 4}}
    text = json.dumps({"hello": {"previous_epoch": 0}, "calls": [call], "background": False})
    binary = frames.b64(read_frame(text.encode())[0].SerializeToString())
    assert frames.decode(text, is_binary=False) == frames.decode(binary, is_binary=True)


@pytest.mark.parametrize(
    "text", ["", "[]", '{"helo": {}}', '{"calls": [{"method": "Send"}]}', '{"calls": 1}']
)
def test_a_malformed_frame_is_a_violation(text: str) -> None:
    with pytest.raises(Violation):
        frames.decode(text, is_binary=False)


@pytest.mark.parametrize(("script", "fault"), [("exit 1", "exited"), ("echo starting", "wrote 'starting")])
def test_a_broken_driver_is_a_violation(script: str, fault: str) -> None:
    with Driver(["sh", "-c", f"read line; {script}"]) as driver, pytest.raises(Violation, match=fault):
        driver.exchange({"do": "start"})
