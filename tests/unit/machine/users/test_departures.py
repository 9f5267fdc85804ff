"""The records of a group's former members."""

from __future__ import annotations

import pytest

from kvraft.internal.v1 import command_pb2
from kvraft.machine.machine import BATCH_VERSION
from kvraft.machine.users.groups import departures
from kvraft.v1 import group_pb2
from tests.unit.machine.users.message_store import MessageStore
from tests.unit.machine.users.user_store import TERM

DELETIONS = {
    "delete_group": {"group_id": "g"},
    "remove_group_members": {"group_id": "g", "user_ids": ["ada"]},
}


@pytest.mark.parametrize("kind", DELETIONS)
def test_deleting_a_group_with_many_former_members_pauses(kind: str, monkeypatch) -> None:
    monkeypatch.setattr(departures, "_REMOVED_AT_ONCE", 2)
    store, former = MessageStore(), [f"u{number}" for number in range(5)]
    for user_id in former:
        store.register(user_id, "phone")
    store.create_group("ada", *former)
    store.do("remove_group_members", group_pb2.RemoveGroupMembersRequest(group_id="g", user_ids=former))
    command = command_pb2.Command(user_data={kind: DELETIONS[kind]}).SerializeToString()
    batch = command_pb2.CommandBatch(version=BATCH_VERSION, groups=[{"commands": [command]}])
    store.machine.allowance, left = 1, set()
    for _ in store.machine.apply(batch.SerializeToString(), TERM):
        left.add(sum(departures.has_left(store.state, each, "g") for each in former))
    assert min(left) == 0
    assert left - {0, len(former)}
