"""Queue quotas, and the events that tell a device to synchronize."""

from __future__ import annotations

import pytest

from kvraft.api.reasons import Reason
from kvraft.machine.caller import END_USER
from kvraft.machine.users.check import StateCheck
from kvraft.machine.users.queues import queues
from kvraft.v1 import admin_pb2, group_pb2, message_pb2
from tests.unit.machine.users.message_store import DAY_MS, MessageStore, check_laws

LARGE = bytes(64 << 10)


@pytest.fixture
def store(monkeypatch):
    monkeypatch.setattr(queues, "MESSAGES_MAX", 600)
    monkeypatch.setattr(queues, "BYTES_MAX", 4 << 20)
    store = MessageStore(("ada", "phone"), ("bob", "phone"), ("eve", "phone"))
    store.do("update_quotas", admin_pb2.UpdateQuotasRequest(quotas={"queue_share_percent": 25}))
    yield store
    check_laws(store.state)
    check = StateCheck(store.state)
    while check.step(1_000):
        pass
    assert not check.findings


def flood(store, sender_id="eve", **fields):
    """Sends until the queue refuses. Returns the number accepted."""
    for count in range(queues.MESSAGES_MAX + 1):
        if store.send(sender_id=sender_id, **fields) is Reason.QUEUE_FULL:
            return count
    raise AssertionError("the queue has no limit")


def requests_to_synchronize(store):
    events = [queued.message.event for queued in store.live()]
    found = [event.synchronize for event in events if event.HasField("synchronize")]
    return [(each.peer_id or each.group_id, each.after_revision) for each in found]


@pytest.mark.parametrize("payload", [b"hi", LARGE], ids=["small", "large"])
@pytest.mark.parametrize("is_scheduled", [False, True])
def test_flood_leaves_queue_space_for_other_senders(store, payload, is_scheduled) -> None:
    time = {"deliver_time": {"seconds": (store.now_ms + 365 * DAY_MS) // 1_000}} if is_scheduled else {}
    for stranger in ("eve", "mallory", "trudy"):
        assert flood(store, stranger, payload=payload, **time) > 0
    assert store.send("friend", payload=LARGE).queued_devices == 1
    assert store.ids()[-1] == "friend"


def test_a_busy_group_leaves_space_for_others(store) -> None:
    store.create_group("ada", "bob", "eve")
    for at in range(queues.MESSAGES_MAX):
        store.send(group_id="g", sender_id=("ada", "eve")[at % 2])
    assert store.send("direct", sender_id="cy").queued_devices == 1


def test_a_sender_gains_nothing_by_creating_groups(store) -> None:
    flood(store, payload=LARGE)
    before = store.queue().live
    for group_id in ("g1", "g2"):
        request = group_pb2.CreateGroupRequest(
            group={"group_id": group_id}, owner_id="eve", member_ids=["bob"]
        )
        store.do("create_group", request)
        assert store.send(sender_id="eve", group_id=group_id, payload=LARGE) is Reason.QUEUE_FULL
    assert store.queue().live == before


def test_senders_queue_share_is_freed_with_its_messages(store) -> None:
    accepted = flood(store, payload=LARGE)
    store.acknowledge(store.seqs()[-1])
    assert flood(store, payload=LARGE) == accepted
    store.pass_time(31 * DAY_MS)
    assert flood(store, payload=LARGE) == accepted


def test_without_the_quota_one_sender_fills_the_queue(store) -> None:
    store.do("update_quotas", admin_pb2.UpdateQuotasRequest(update_mask={"paths": ["queue_share_percent"]}))
    assert flood(store) == queues.MESSAGES_MAX


@pytest.mark.parametrize("destination", [{"user_id": "bob"}, {"group_id": "g"}], ids=["direct", "group"])
def test_a_message_with_history_is_accepted_by_a_full_queue(store, monkeypatch, destination) -> None:
    monkeypatch.setattr(queues, "MESSAGES_MAX", 1)
    store.create_group("ada", "bob")
    store.send("filler")
    first, second = (store.send(keep_history=True, **destination) for _ in range(2))
    assert first.outcome == second.outcome == message_pb2.SEND_OUTCOME_QUEUED
    ((conversation, after_revision),) = requests_to_synchronize(store)
    assert conversation == destination.get("group_id", "ada")
    assert after_revision == store.machine.revision - 2
    assert store.send(**destination) is Reason.QUEUE_FULL


def test_acknowledging_an_earlier_request_does_not_hide_a_later_gap(store, monkeypatch) -> None:
    monkeypatch.setattr(queues, "MESSAGES_MAX", 1)
    store.send("filler")
    store.send(keep_history=True)
    delivered = store.seqs()[-1]
    store.send(keep_history=True)
    store.acknowledge(delivered)
    assert len(requests_to_synchronize(store)) == 1


def test_device_payloads_are_not_accepted_without_a_queue(store, monkeypatch) -> None:
    monkeypatch.setattr(queues, "MESSAGES_MAX", 1)
    store.send("filler")
    payloads = [{"user_id": "bob", "device_id": "phone", "payload": b"ciphertext"}]
    assert store.send(keep_history=True, device_payloads=payloads) is Reason.QUEUE_FULL


@pytest.mark.parametrize("cause", ["full", "expired"])
def test_device_that_misses_a_deletion_gets_a_sync_request(store, monkeypatch, cause) -> None:
    store.send("m", keep_history=True)
    revision = store.machine.revision
    store.acknowledge(1)
    if cause == "full":
        monkeypatch.setattr(queues, "MESSAGES_MAX", 0)
    store.do(
        "delete_message", message_pb2.DeleteMessageRequest(message_id="m", sender_id="ada", user_id="bob")
    )
    store.pass_time(31 * DAY_MS)
    store.pass_time(300 * DAY_MS)
    assert requests_to_synchronize(store) == [("ada", revision - 1)]


def test_only_an_unintended_expiry_leaves_a_sync_request(store) -> None:
    store.send(keep_history=True, ttl={"seconds": 5})
    store.send(sender_id="eve", ttl={"seconds": 5})
    store.pass_time(31 * DAY_MS)
    assert store.live() == []
    store.send(keep_history=True)
    revision = store.machine.revision
    store.pass_time(31 * DAY_MS)
    assert requests_to_synchronize(store) == [("ada", revision - 1)]


def test_sync_requests_for_many_conversations_merge(store, monkeypatch) -> None:
    monkeypatch.setattr(queues, "MESSAGES_MAX", 0)
    first = store.machine.revision
    for at in range(150):
        store.send(sender_id=f"stranger-{at}", keep_history=True)
    requests = requests_to_synchronize(store)
    assert len(requests) == 101
    assert requests[-1] == ("", first + 100)


def test_a_member_who_floods_a_group_leaves_space_for_the_others(store) -> None:
    store.create_group("ada", "bob", "eve")
    for _ in range(queues.MESSAGES_MAX):
        store.send(sender_id="eve", group_id="g")
    store.send("friend", group_id="g")
    assert store.ids()[-1] == "friend"


def test_end_users_collapse_key_cannot_remove_a_sync_request(store, monkeypatch) -> None:
    with monkeypatch.context() as patch:
        patch.setattr(queues, "MESSAGES_MAX", 0)
        store.send(keep_history=True)
    (request,) = store.live()
    store.do("send_message", store.request(collapse_key=request.entry.collapse_key), by=f"{END_USER}ada")
    assert len(requests_to_synchronize(store)) == 1
