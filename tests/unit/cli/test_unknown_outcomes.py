"""kvctl never reports a write as not applied if some of it may have been."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import grpc
import pytest

from kvraft.client import OutcomeUnknown, Unavailable
from kvraft.client.messaging.messages import Messages
from tests.support.fakes.kv_server import Failure, FakeNode
from tests.unit.cli.conftest import Run
from tests.unit.cli.served import Served
from tests.unit.cli.test_msg_import import imported, line, received, write


def outcome(result: Any) -> tuple[int, str]:
    error = json.loads(result.stderr)["error"]
    assert "not applied" not in error["message"]
    assert "nothing was applied" not in error["message"]
    return result.exit_code, error["applied"]


@pytest.mark.parametrize(
    ("refusal", "exit_code"),
    [
        (Failure(code=grpc.StatusCode.RESOURCE_EXHAUSTED, reason="NO_SPACE"), 5),
        (Failure(code=grpc.StatusCode.PERMISSION_DENIED, reason="FORBIDDEN"), 9),
    ],
)
def test_a_range_that_is_deleted_in_part(run: Run, node: FakeNode, refusal: Failure, exit_code: int) -> None:
    for key in ("a/1", "a/2"):
        run("put", key, "v")
    node.delete_range_max = 1
    node.fail_after("DeleteRange", 1, refusal)
    assert outcome(run("-o", "json", "del", "--prefix", "a/")) == (exit_code, "unknown")


def test_an_import_does_not_skip_a_message_that_may_be_stored(
    served: Served, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    errors = [OutcomeUnknown("lost", reason="OUTCOME_UNKNOWN"), Unavailable("down", reason="NO_LEADER")]
    send_in_order = Messages.send_in_order

    async def failing_at_first(*arguments: Any) -> list[Any]:
        return [errors.pop(0)] if errors else await send_in_order(*arguments)

    served.node.node.lead()
    monkeypatch.setattr(Messages, "send_in_order", failing_at_first)
    counts = imported(served, write(tmp_path / "f", line(1)), "--bad-lines", "skip")
    assert (counts["sent"], counts["skipped"], received(served)) == (1, 0, ["m1"])
