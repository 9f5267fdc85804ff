"""An interim result equals the final one, although the node's own callback builds it."""

from __future__ import annotations

from types import SimpleNamespace

from kvraft.api.reasons import Reason
from kvraft.machine.results import Answer, Failed, Result, UserDataResult
from kvraft.rpc.batching.interim import InterimResponses
from kvraft.rpc.core.header import ResponseHeaders
from kvraft.v1.pipeline_pb2 import PipelineRequest, PipelineResponse
from tests.unit.rpc.fake_node import FakeNode


def interim_response(kind: str, result: Result) -> PipelineResponse:
    """Returns what an end user receives when the only command of a batch has ended."""
    sent: list[bytes] = []
    request = PipelineRequest(writes={"commands": [{"user_data": {kind: {}}}]})
    call = SimpleNamespace(is_end_user=True, hold=lambda _: True)
    outbox = SimpleNamespace(put=lambda response, **_: sent.append(response))
    InterimResponses(request, call, ResponseHeaders(FakeNode(), 1), outbox)([Answer(1, result)])
    return PipelineResponse.FromString(*sent)


def test_an_end_user_gets_no_advice_for_operators() -> None:
    (result,) = interim_response("edit_message", Failed(Reason.FORBIDDEN)).results
    assert result.error.reason == "FORBIDDEN"
    assert Reason.FORBIDDEN.advice not in result.error.message


def test_push_entries_wait_for_the_final_response_that_completes_them() -> None:
    assert not interim_response("lease_push_entries", UserDataResult("lease_push_entries", b"")).results
