"""Celery rebuilds a task's exception from its class and `args`."""

from __future__ import annotations

import ast
from pathlib import Path

import grpc
import pytest

from kvraft.api.reasons import Reason
from kvraft.client import errors
from kvraft.client.messaging.device_sessions import _expired
from kvraft.client.wire.status import error_of_batch, in_doubt
from kvraft.v1.pipeline_pb2 import PipelineError


def test_every_error_accepts_its_message_alone() -> None:
    for kind in vars(errors).values():
        if isinstance(kind, type) and issubclass(kind, Exception):
            assert kind("message").args == ("message",)


@pytest.mark.parametrize("was_retried", [False, True])
def test_a_rebuilt_error_keeps_its_reason_and_outcome(was_retried: bool) -> None:
    for reason in Reason:
        status = PipelineError(
            code=grpc.StatusCode[reason.code].value[0],
            reason=reason.name,
            message="'a user [NAME].' is refused",
            maybe_applied=reason.applied == "unknown",
        )
        error = in_doubt(
            error_of_batch(status, call="Put", writes=True, endpoint="a:1"), maybe_applied=was_retried
        )
        rebuilt = type(error)(*error.args)
        applied = "unknown" if isinstance(error, errors.InternalError) else error.applied
        assert (str(rebuilt), rebuilt.reason, rebuilt.applied) == (str(error), reason.name, applied)


def test_a_rebuilt_unconfirmed_acknowledgement_has_an_unknown_outcome() -> None:
    rebuilt = errors.Aborted(f"{errors.UNCONFIRMED_ACK} The session ended.")
    assert (rebuilt.reason, rebuilt.applied) == ("UNKNOWN", "unknown")


def test_errors_raised_by_the_client_have_their_reason_in_the_message() -> None:
    missing = [
        f"{file.name}:{call.lineno}"
        for file in Path(errors.__file__).parent.rglob("*.py")
        for call in ast.walk(ast.parse(file.read_text()))
        if isinstance(call, ast.Call) and hasattr(errors, getattr(call.func, "id", ""))
        for keyword in call.keywords
        if keyword.arg == "reason"
        and isinstance(keyword.value, ast.Constant)
        and f" [{keyword.value.value}]." not in ast.unparse(call.args[0])
    ]
    assert missing == []


def test_a_rebuilt_session_expiry_does_not_take_the_reason_of_its_cause() -> None:
    error = _expired(errors.Unavailable("KeepAlive failed [NO_LEADER].", reason="NO_LEADER"))
    assert type(error)(*error.args).reason == "SESSION_EXPIRED"
