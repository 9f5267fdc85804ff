"""The status and text of an error that a gateway passes on."""

from __future__ import annotations

import pytest

from kvraft.api.errors import RequestError
from kvraft.api.reasons import Reason
from kvraft.gateway.multiplexing.failures import device_error, from_node
from kvraft.proxy.problems import as_node, problem_of
from kvraft.wire.status import encode_status


def test_problem_details_omit_the_gateways_internal_call() -> None:
    status = encode_status(RequestError.of(Reason.CREDENTIALS_INVALID, "the token has expired"))
    error = from_node(status, "Status", writes=False)
    assert device_error(error).message.startswith("the token has expired")
    assert str(problem_of(error)).startswith("the token has expired")


@pytest.mark.parametrize("reason", [Reason.FORBIDDEN, Reason.FEATURE_LEVEL, Reason.NO_LEADER])
@pytest.mark.parametrize("source", ["gateway", "node", "node without advice"])
def test_problem_details_omit_operator_advice(reason: Reason, source: str) -> None:
    error: Exception = RequestError.of(reason)
    if source != "gateway":
        sent = RequestError.of(reason) if source == "node" else RequestError(reason, reason.what)
        error = from_node(encode_status(sent), "SendMessage", writes=True)
    public = device_error(error)
    assert (public.reason, public.applied) == (reason.name, "no")
    assert "kvctl" not in public.message
    assert "kvctl" not in str(problem_of(error))


def test_only_limits_that_pass_with_time_invite_a_retry() -> None:
    passing = {
        *("OVERLOADED", "RATE_LIMITED", "OUTBOX_FULL", "QUEUE_FULL", "MEDIA_QUOTA_EXCEEDED"),
        *("TOO_MANY_UNACKNOWLEDGED", "TOO_MANY_WATCHES", "TOO_MUCH_WORK", "CHANNEL_BUSY"),
    }
    for reason in (each for each in Reason if each.code == "RESOURCE_EXHAUSTED"):
        own = RequestError(reason, "a limit is reached")
        for error in (own, from_node(encode_status(own), "RegisterDevice", writes=True)):
            assert (problem_of(error).status == 429) == (reason.name in passing), reason
            assert as_node(error).reason is reason


@pytest.mark.parametrize("source", ["gateway", "node"])
def test_a_retry_delay_is_not_shortened(source: str) -> None:
    error: Exception = RequestError(Reason.RATE_LIMITED, "over the daily quota", retry_after_ms=7_200)
    if source == "node":
        error = from_node(encode_status(error), "SendMessage", writes=True)
    assert problem_of(error).headers["Retry-After"] == "8"
    assert as_node(error).retry_after_ms == device_error(error).retry_after_ms == 7_200
