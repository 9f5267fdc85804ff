"""The cost of read markers. `tests/sim/chat` checks their results against a model."""

from __future__ import annotations

from typing import Any

import pytest

from kvraft.v1 import history_pb2
from tests.unit.machine.users.message_store import MessageStore


def mark_read(store: MessageStore, user_id: str, revision: int, **conversation: str) -> Any:
    request = history_pb2.MarkReadRequest(
        user_id=user_id, device_id="phone", through_revision=revision, **conversation
    )
    return store.do("mark_read", request)


@pytest.mark.parametrize(
    ("destination", "conversation"),
    [({"user_id": "bob"}, {"peer_id": "ada"}), ({"group_id": "g"}, {"group_id": "g"})],
    ids=["direct", "group"],
)
def test_a_message_that_is_read_at_once_needs_no_scan(
    destination: dict[str, str], conversation: dict[str, str], monkeypatch: pytest.MonkeyPatch
) -> None:
    """A scan sorts the memory table and opens a cursor, which costs more than the rest of the command."""
    store = MessageStore(("ada", "phone"), ("bob", "phone"), ("bob", "tablet"))
    store.create_group("ada", "bob")
    for seq in (1, 2):
        store.send(keep_history=True, **destination)
        revision = store.machine.revision
        with monkeypatch.context() as patch:
            if seq > 1:  # the first message creates the queues
                patch.setattr(type(store.state), "scan", lambda *_, **__: pytest.fail("scanned"))
            store.acknowledge(seq)
            response = mark_read(store, "bob", revision, **conversation)
            (receipt,) = store.live("ada")
            store.acknowledge(seq, user_id="ada")
        assert (response.read_revision, response.unread_count) == (revision, 0)
        assert receipt.message.event.read.through_revision == revision
