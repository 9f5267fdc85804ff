"""Read receipts, and the cost of read markers. `tests/sim/chat` checks the markers against a model."""

from __future__ import annotations

from typing import Any

import pytest

from kvraft.machine import features
from kvraft.machine.users.history import journal
from kvraft.v1 import admin_pb2, contact_pb2, group_pb2, history_pb2, message_pb2, session_pb2
from tests.unit.machine.users.message_store import MessageStore
from tests.unit.machine.users.test_gateway_leases import connect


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


@pytest.mark.parametrize("is_unblocked", [False, True])
def test_a_block_on_one_member_suppresses_only_that_members_receipt(is_unblocked: bool) -> None:
    store = MessageStore(*((each, "phone") for each in ("ada", "bob", "cy", "dan")))
    store.create_group("ada", "bob", "cy", "dan")
    store.block("bob", "cy", groups=True)
    revisions = []
    for sender_id in ("ada", "cy", "dan", "cy", "ada"):
        store.send(sender_id=sender_id, group_id="g", keep_history=True)
        revisions.append(store.machine.revision)
    if is_unblocked:
        store.do("unblock_user", contact_pb2.UnblockUserRequest(user_id="bob", blocked_id="cy"))

    def receipts() -> list[int]:
        queued = [store.live(each) for each in ("ada", "cy", "dan")]
        return [max(each.message.event.read.through_revision for each in queue) for queue in queued]

    mark_read(store, "bob", revisions[0], group_id="g")
    assert receipts() == [revisions[0], 0, 0]
    mark_read(store, "bob", revisions[4], group_id="g")
    assert receipts() == [revisions[4], 0, revisions[4]]


def test_the_next_owner_of_an_id_gets_receipts_only_for_their_own_messages() -> None:
    store = MessageStore()
    store.send(keep_history=True)
    store.do("erase_user", admin_pb2.EraseUserRequest(user_id="ada"))
    store.register("ada", "phone")
    mark_read(store, "bob", store.machine.revision, peer_id="ada")
    assert store.live("ada") == []
    store.send(keep_history=True)
    mark_read(store, "bob", store.machine.revision, peer_id="ada")
    assert len(store.live("ada")) == 1


def test_a_member_who_rejoins_synchronizes_the_markers_of_their_earlier_messages() -> None:
    store = MessageStore(("ada", "phone"), ("bob", "phone"))
    store.create_group("bob", "ada")
    connect(store, "ada", ephemeral_read_receipts=True)
    store.send(group_id="g", keep_history=True)
    revision = store.machine.revision
    store.do("remove_group_members", group_pb2.RemoveGroupMembersRequest(group_id="g", user_ids=["ada"]))
    store.do("add_group_members", group_pb2.AddGroupMembersRequest(group_id="g", user_ids=["ada"]))
    rejoined = store.machine.revision
    mark_read(store, "bob", revision, group_id="g")
    notices = [
        message_pb2.Message.FromString(each).event for _, each in store.machine.touched.receipts if each
    ]
    assert [each.WhichOneof("event") for each in notices] == ["synchronize"]
    assert [each.kind for each in journal.after(store.state, "ada", rejoined)] == [journal.MARKERS]
    assert not any(each.message.event.HasField("read") for each in store.live("ada"))


def receipts_of(store: MessageStore, *, group_id: str = "") -> tuple[list[str], list[str]]:
    """Lets bob read a new message. Returns ada's devices that get the receipt in their queue, and at once."""
    destination, conversation = (
        ({"group_id": group_id},) * 2 if group_id else ({"user_id": "bob"}, {"peer_id": "ada"})
    )
    store.send(keep_history=True, **destination)
    revision = store.machine.revision
    mark_read(store, "bob", revision, **conversation)
    ephemeral = []
    for (user_id, device_id), encoded in store.machine.touched.receipts:
        event = message_pb2.Message.FromString(encoded)
        assert (user_id, event.sender_id, event.event.read.through_revision) == ("ada", "bob", revision)
        ephemeral.append(device_id)
    queued = [
        device_id
        for device_id in ("phone", "tablet")
        if any(each.message.event.read.through_revision == revision for each in store.live("ada", device_id))
    ]
    return queued, ephemeral


@pytest.fixture
def opted_in() -> MessageStore:
    store = MessageStore(("ada", "phone"), ("ada", "tablet"), ("bob", "phone"), ("bob", "tablet"))
    store.create_group("ada", "bob")
    connect(store, "ada", ephemeral_read_receipts=True)
    return store


@pytest.mark.parametrize("group_id", ["", "g"])
def test_only_a_device_that_asks_gets_ephemeral_receipts(opted_in: MessageStore, group_id: str) -> None:
    assert receipts_of(opted_in, group_id=group_id) == (["tablet"], ["phone"])


@pytest.mark.parametrize("group_id", ["", "g"])
def test_a_block_suppresses_ephemeral_receipts(opted_in: MessageStore, group_id: str) -> None:
    opted_in.block("ada", "bob")
    assert receipts_of(opted_in, group_id=group_id) == ([], [])


def test_a_users_own_read_events_are_still_queued(opted_in: MessageStore) -> None:
    """Their push entry lets an offline device correct its badge."""
    connect(opted_in, "bob", device_id="tablet", ephemeral_read_receipts=True)
    receipts_of(opted_in)
    assert opted_in.live("bob", "tablet")[-1].message.event.HasField("read")


@pytest.mark.parametrize("then", ["connects without it", "opens a session", "is registered again"])
def test_ephemeral_receipt_option_ends_with_the_next_session_or_the_device(
    opted_in: MessageStore, then: str
) -> None:
    device = {"user_id": "ada", "device_id": "phone"}
    if then == "connects without it":
        connect(opted_in, "ada")
    elif then == "opens a session":
        opted_in.do("open_session", session_pb2.OpenSessionRequest(**device, lease_id=opted_in.grant()))
    else:
        opted_in.do("remove_device", session_pb2.RemoveDeviceRequest(**device))
        opted_in.register("ada", "phone")
    assert receipts_of(opted_in) == (["phone", "tablet"], [])


def test_receipts_are_queued_below_level_4() -> None:
    store = MessageStore(("ada", "phone"), ("ada", "tablet"), ("bob", "phone"))
    store.level = features.EPHEMERAL_RECEIPTS - 1
    connect(store, "ada", ephemeral_read_receipts=True)
    assert receipts_of(store) == (["phone", "tablet"], [])
