"""What clients in other languages read of our tables, and whether our own library does what it says."""

from __future__ import annotations

import json

import pytest

from kvraft.api.reasons import Reason
from kvraft.client.wire.attempts import is_retried
from kvraft.client.wire.status import error_of_batch
from kvraft.v1 import pipeline_pb2
from kvraft.wire.status import code_number
from tools.codegen import client_tables

OF_ONE_PLACE = {
    "NOT_LEADER",  # Attempts.failed
    "COMPACTED",  # following.follow
    "SLOW_CONSUMER",  # the same, and ReceiveStream.take
    "TOO_MUCH_WORK",  # WriteBatch.answered
}
"""Repeated where they can come, and not after every call."""


def test_generated_client_tables_are_current() -> None:
    for path, text in client_tables.files().items():
        assert path.read_text() == text, "run `make docs`"


@pytest.mark.parametrize("name", ["service_config", "service_config_numbered"])
def test_failover_is_opt_in_and_retries_the_same_calls(name: str) -> None:
    released, failover = (
        json.loads((client_tables.PROTOS / f"{name}{suffix}.json").read_text())
        for suffix in ("", "_failover")
    )
    assert released == {"methodConfig": failover["methodConfig"]}


UNASKED = [reason for reason in Reason if reason is not Reason.CANCELED]
"""The other one only whoever has ended a watch is told."""


@pytest.mark.parametrize("reason", UNASKED, ids=lambda reason: reason.name)
def test_python_client_retries_match_the_table(reason: Reason) -> None:
    failed = pipeline_pb2.PipelineError(
        code=code_number(reason), reason=reason.name, maybe_applied=reason.applied == "unknown"
    )
    error = error_of_batch(failed, call="Put", writes=True, endpoint="")
    expected = reason.action.startswith("repeat") and reason.name not in OF_ONE_PLACE
    assert is_retried(error) == expected


def test_non_idempotent_calls_take_a_request_id() -> None:
    """So whoever gives each write a number, or a key, may have gRPC repeat every unary call."""
    for method in client_tables.unary_methods():
        assert client_tables.is_repeatable(method) or "request_id" in method.input_type.fields_by_name
