"""The chat SDK passes the conformance kit, and fails it when a fault is put between the two."""

from __future__ import annotations

import json
from collections.abc import Callable, Iterator
from typing import Any

import pytest

from clients.conformance.kit import frames
from clients.conformance.kit.__main__ import main
from clients.conformance.kit.driver import Driver, Json, Violation
from clients.conformance.kit.run import Inapplicable, Run
from clients.conformance.kit.scenarios import SCENARIOS
from tests.clients.chat import build

pytestmark = pytest.mark.needs("node")


@pytest.fixture(scope="module")
def command() -> list[str]:
    return ["node", "--no-warnings", str(build.sdk() / "test" / "driver.js")]


@pytest.fixture(scope="module")
def sdk(command: list[str]) -> Iterator[Driver]:
    with Driver(command) as driver:
        yield driver


class AsJson(Driver):
    """Makes the SDK a client of the JSON encoding. A fault can change or drop each line and frame."""

    def __init__(self, sdk: Driver, fault: Callable[[Json], Any] = lambda _: None) -> None:
        self.sdk, self.fault = sdk, fault
        self.methods: dict[str, str] = {}

    def exchange(self, command: Json) -> Json:
        self.fault(command)
        if command["do"] == "receive":
            frame = json.loads(command["data"])
            self.fault(frame)
            for result in frame.get("results", ()):
                result["method"] = self.methods[result["id"]]
            (command["data"],) = frames.encode(frame, is_binary=True, splits=False)
        reply = self.sdk.exchange(command)
        for event in reply["events"]:
            if "connect" in event:
                event["connect"] = "kvraft.v1.json"
            if "send" in event:
                frame = frames.decode(event["send"], is_binary=True)
                frame.get("hello", {}).pop("splitFrames", None)
                self.methods |= {call["id"]: call["method"] for call in frame["calls"]}
                self.fault(frame)
                event["send"] = json.dumps(frame)
        return reply


def without(*path: str) -> Callable[[Any], None]:
    """Returns a fault that removes a field, also from each item of a list."""

    def remove(value: Any, names: tuple[str, ...] = path) -> None:
        for each in value if isinstance(value, list) else [value]:
            if len(names) == 1:
                each.pop(names[0], None)
            elif names[0] in each:
                remove(each[names[0]], names[1:])

    return remove


def instead(do: str, /, **replacement: Any) -> Callable[[Json], None]:
    return lambda command: command.update(replacement) if command.get("do") == do else None


FAULTS = [
    ("outbox.sending", without("calls", "request", "keepHistory")),
    ("outbox.sending", instead("send", do="tick", ms=0)),
    ("outbox.restart_in_flight", instead("start", keepStorage=False)),
    ("outbox.unknown_outcome", without("results", "error", "applied")),
    ("outbox.retry_after", without("results", "error", "retryAfterMs")),
    ("outbox.restore", without("results", "response", "reload")),
    ("hello.cursor_and_epoch", without("hello", "registrationId")),
    ("hello.token_refresh", without("refreshToken")),
    ("hello.server_time_with_a_fast_clock", without("serverTime")),
    ("hello.idle_connection", without("ping")),
    ("hello.presence", without("presences", "unavailable")),
    ("hello.presence_error", without("presenceError")),
    ("closing.delayed.OVERLOADED", without("close", "retryAfterMs")),
    ("closing.final.SESSION_REVOKED", without("close")),
    ("closing.session_open", without("close", "metadata")),
    ("deliveries.store_before_acknowledging", instead("failWrites", do="tick", ms=0)),
    ("deliveries.delivery_receipts", without("deliveries", "message", "receipt")),
    ("deliveries.membership", without("deliveries", "message", "event")),
    ("deliveries.json", without("acknowledgeThroughSeq")),
]


@pytest.mark.parametrize("name", SCENARIOS)
def test_chat_sdk_passes_each_conformance_scenario(sdk: Driver, name: str) -> None:
    SCENARIOS[name](Run(sdk))


@pytest.mark.parametrize(("name", "fault"), FAULTS, ids=[name for name, _ in FAULTS])
def test_a_json_client_fails_only_with_a_fault(sdk: Driver, name: str, fault: Any) -> None:
    SCENARIOS[name](Run(AsJson(sdk)))
    with pytest.raises(Violation):
        SCENARIOS[name](Run(AsJson(sdk, fault)))


def test_a_json_client_needs_no_parts(sdk: Driver) -> None:
    with pytest.raises(Inapplicable):
        SCENARIOS["hello.parts"](Run(AsJson(sdk)))


def test_a_client_without_earlier_seqs_still_conforms(sdk: Driver) -> None:
    with pytest.raises(Inapplicable):
        SCENARIOS["hello.cursor_jumps"](Run(AsJson(sdk, without("hello", "earlierSeqs"))))


def test_conformance_command_reports_its_result(
    command: list[str], capsys: pytest.CaptureFixture[str]
) -> None:
    assert main(["--only", "outbox.order", *command]) == 0
    assert capsys.readouterr().out == "ok       outbox.order\n1 passed, 0 failed, 0 skipped\n"
    assert main(["--only", "outbox.order", "true"]) == 1
    assert "The driver exited after the command `start`." in capsys.readouterr().out
