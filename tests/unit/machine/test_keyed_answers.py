"""Writes with a key of their caller's: applied once, whoever repeats them within a day."""

from __future__ import annotations

import pytest

from kvraft.api.limits import REMEMBERED_MS
from kvraft.api.reasons import Reason
from kvraft.internal.v1 import command_pb2
from kvraft.internal.v1.command_pb2 import StoredAnswer
from kvraft.machine import keyed_answers, keys, kv
from kvraft.machine.answers import encode_answer
from kvraft.machine.results import Answer, Failed, PutResult, UserDataResult
from kvraft.v1.group_pb2 import CreateGroupResponse
from kvraft.v1.user_data_pb2 import UserDataResponse
from tests.unit.machine.test_clients import Store

KEY = b"0123456789abcdef"


def put(value: bytes, key: bytes = KEY, principal: str = "") -> command_pb2.Command:
    return command_pb2.Command(put={"key": b"k", "value": value}, idempotency_key=key, principal=principal)


def written(store: Store) -> int:
    """How often the key was written."""
    record = kv.get(store.state, b"k")
    return 0 if record is None else record.version


def test_idempotency_key_deduplicates_for_a_day_and_across_restarts() -> None:
    store = Store()
    first = store.apply(put(b"1"))
    store.now_ms += REMEMBERED_MS - 1
    store.restart()
    assert store.apply(put(b"1")) == first
    assert written(store) == 1
    store.now_ms += REMEMBERED_MS + 1
    assert store.apply(put(b"1")).revision > first.revision, "nobody remembers it two days later"


def test_idempotency_key_is_bound_to_one_write_and_caller() -> None:
    store = Store()
    store.apply(put(b"1"))
    assert store.apply(put(b"2")).result == Failed(Reason.IDEMPOTENCY_KEY_REUSED)
    assert isinstance(store.apply(put(b"2", principal="another")).result, PutResult)
    assert isinstance(store.apply(put(b"3", key=KEY[::-1])).result, PutResult)
    assert written(store) == 3


def test_expired_responses_are_deleted() -> None:
    store = Store()
    store.apply(put(b"1"))
    assert not keyed_answers.has_forgettable(store.state, store.now_ms + REMEMBERED_MS)
    store.now_ms += 2 * REMEMBERED_MS
    assert keyed_answers.has_forgettable(store.state, store.now_ms)
    store.apply(command_pb2.Command(expire={"term": 1, "user_data": True}))
    assert not list(store.state.scan(*keys.ANSWERS))


def test_large_responses_are_deleted_in_steps() -> None:
    """What is deleted is read, by every node in the same moment."""
    store = Store()
    taking = {"put": {"key": b"k", "value": bytes(60_000), "return_previous": True}}
    for number in range(1_000):
        store.apply(command_pb2.Command(**taking, idempotency_key=b"%016d" % number))
    store.now_ms += 2 * REMEMBERED_MS
    left = [1_000]
    while left[-1]:
        store.apply(command_pb2.Command(expire={"term": 1, "user_data": True}))
        left.append(sum(1 for _ in store.state.scan(*keys.ANSWERS)))
    assert left == [1_000, 333, 0]


@pytest.mark.parametrize("key", [bytes(1), bytes(200), bytes(300)])
def test_idempotency_key_may_have_any_length(key: bytes) -> None:
    """Services take none of them, but the log may hold whatever a peer has sent."""
    store = Store()
    assert store.apply(put(b"1", key)) == store.apply(put(b"1", key))


@pytest.mark.parametrize("revision", [0, 1 << 63])
def test_responses_of_user_data_are_stored_as_protobuf_encodes_them(revision: int) -> None:
    responses = [
        (field.name, type(getattr(UserDataResponse(), field.name))())
        for field in UserDataResponse.DESCRIPTOR.fields
    ]
    responses.append(("create_group", CreateGroupResponse(group={"data": b"d" * 20_000})))
    for kind, response in responses:
        expected = StoredAnswer(revision=revision)
        getattr(expected.user_data, kind).CopyFrom(response)
        assert encode_answer(Answer(revision, UserDataResult(kind, response))) == expected.SerializeToString()
