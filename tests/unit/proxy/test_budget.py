"""The memory budget for request bodies, and the bounds on parsing."""

from __future__ import annotations

import asyncio
import json

import pytest
from google.protobuf.message import Message

from kvraft.api.errors import RequestError
from kvraft.api.limits import REQUEST_VALUES_MAX
from kvraft.client.errors import InvalidArgument
from kvraft.gateway.reading import read
from kvraft.gateway.transcoding import json_of
from kvraft.proxy.budget import Budget, Upload
from kvraft.proxy.parsing import decode
from kvraft.v1 import contact_pb2, group_pb2, kv_pb2, message_pb2

MIB = 1 << 20


async def hold(budget: Budget, size_bytes: int, *, is_complete: bool, admitted: list[int]) -> None:
    """Sends a body, and stays in flight until it is cancelled."""
    events = asyncio.Queue[dict[str, object]]()
    events.put_nowait({"type": "http.request", "body": bytes(size_bytes), "more_body": not is_complete})
    with Upload(budget, events.get) as upload:
        await upload.read_all(4 * MIB)
        await upload.wait_for_turn(60)
        admitted.append(size_bytes)
        await asyncio.Future()


@pytest.mark.parametrize(
    ("bodies", "refused", "expected"),
    [
        pytest.param([(MIB, False), (MIB, False), (MIB, True)], 0, [MIB], id="the oldest upload is evicted"),
        pytest.param([(MIB, True)] * 3 + [(9_999, True)], 2, [MIB, 9_999], id="small bodies have a reserve"),
        pytest.param(
            [(MIB // 8, False)] * 18 + [(9_999, True)], 0, [9_999], id="slow uploads cannot hold the reserve"
        ),
    ],
)
def test_exhausted_body_budget_refuses_one_request_and_leaks_nothing(
    bodies: list[tuple[int, bool]], refused: int, expected: list[int]
) -> None:
    async def story() -> None:
        budget, admitted = Budget(2 * MIB), []
        tasks = [asyncio.create_task(hold(budget, n, is_complete=c, admitted=admitted)) for n, c in bodies]
        with pytest.raises(RequestError, match="budget"):
            await asyncio.wait_for(tasks.pop(refused), 60)
        assert admitted == expected
        assert all(task.cancel() for task in tasks)
        await asyncio.wait(tasks)
        assert (budget.used_bytes, budget.unfinished) == (0, {})

    asyncio.run(story())


CONTACT = {"contact_id": "bob", "display_name": '\\",{[' * 50 + "\\", "data": b"1"}


@pytest.mark.parametrize(
    "largest",
    [
        kv_pb2.BatchWriteRequest(operations=[{"put": {"key": b"a", "value": b"1", "lease_id": 1}}] * 1_000),
        contact_pb2.BatchUpdateContactsRequest(updates=[{"contact": CONTACT}] * 500),
        message_pb2.AcknowledgeMessagesRequest(
            seqs=[1 << 52] * 1_000, nacks=[{"seq": 1, "reason": "x", "delay": {"seconds": 1}}] * 1_000
        ),
    ],
)
def test_the_largest_batches_are_parsed(largest: Message) -> None:
    assert read(json_of(largest), type(largest)()) == largest
    assert decode(type(largest), largest.SerializeToString()) == largest


@pytest.mark.parametrize(
    "excessive",
    [
        kv_pb2.TxnRequest(success=[{"txn": {"success": [{}] * 200}}] * 100),
        group_pb2.AddGroupMembersRequest(user_ids=[""] * (REQUEST_VALUES_MAX + 1)),
        message_pb2.AcknowledgeMessagesRequest(seqs=[1 << 63] * (REQUEST_VALUES_MAX + 1)),
    ],
)
def test_values_are_counted_wherever_they_are(excessive: Message) -> None:
    with pytest.raises(InvalidArgument, match="values"):
        read(json_of(excessive), type(excessive)())
    with pytest.raises(InvalidArgument, match="has too many entries"):
        decode(type(excessive), excessive.SerializeToString())


def test_a_field_mask_cannot_hide_values() -> None:
    with pytest.raises(InvalidArgument, match="update_mask is longer"):
        read(json.dumps({"updateMask": "a," * REQUEST_VALUES_MAX}), group_pb2.UpdateGroupRequest())
