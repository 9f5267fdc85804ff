"""A queue loses no accepted message silently: it refuses a send, or tells the device."""

from __future__ import annotations

from typing import Any

import pytest

from kvraft.api.limits import HISTORY_AGE_MS_MAX, SYNCHRONIZE_EVENTS_MAX
from kvraft.api.reasons import Reason
from kvraft.machine.users.queues import dead_letters, open_queue, queues
from kvraft.v1 import admin_pb2, message_pb2
from tests.unit.machine.users.message_store import DAY_MS, MessageStore, check_laws
from tests.unit.machine.users.user_store import START_MS

DEFAULT_TTL_MS = 30 * DAY_MS


@pytest.fixture
def store(monkeypatch: pytest.MonkeyPatch) -> MessageStore:
    """One failure makes a dead letter."""
    monkeypatch.setattr(dead_letters, "ATTEMPTS_MAX", 1)
    return MessageStore(("ada", "phone"), ("bob", "phone"))


def told(store: MessageStore, user_id: str = "bob", device_id: str = "phone") -> list[tuple[str, int]]:
    """Returns the conversation and the count of each `synchronize` event in a queue."""
    events = [each.message.event for each in store.live(user_id, device_id)]
    bodies = [each.synchronize for each in events if each.HasField("synchronize")]
    return [(each.peer_id or each.group_id, each.lost_messages) for each in bodies]


def send_past_the_phone(store: MessageStore, **fields: Any) -> None:
    """Sends a message that Bob's laptop acknowledges at once."""
    store.send(**fields)
    store.acknowledge(store.queue("bob", "laptop").next_seq - 1, device_id="laptop")


def fail_all(store: MessageStore) -> None:
    store.acknowledge(nacks=tuple(store.seqs()))


# --- a full queue ---------------------------------------------------------------------------------


@pytest.fixture
def full(store: MessageStore, monkeypatch: pytest.MonkeyPatch) -> MessageStore:
    """The queue of Bob's phone is full, and that of his laptop is empty."""
    monkeypatch.setattr(queues, "MESSAGES_MAX", 1)
    store.send("filler")
    store.register("bob", "laptop")
    store.create_group("ada", "bob")
    return store


@pytest.mark.parametrize(
    ("fields", "expected"),
    [
        ({}, ("ada", 3)),
        ({"group_id": "g"}, ("g", 3)),
        ({"ttl": {"seconds": 60}}, ("ada", 3)),
        ({"keep_history": True}, ("ada", 0)),
        ({"keep_history": True, "group_id": "g"}, ("g", 0)),
        ({"silent": True}, ("ada", 0)),
    ],
)
def test_a_device_is_told_what_skips_its_full_queue(
    full: MessageStore, fields: dict[str, Any], expected: tuple[str, int]
) -> None:
    for _ in range(3):
        send_past_the_phone(full, **fields)
    assert told(full) == [expected]
    check_laws(full.state)


def test_a_device_is_told_of_a_scheduled_message_that_skips_its_queue(full: MessageStore) -> None:
    full.send(deliver_time={"seconds": START_MS // 1_000 + 60})
    assert told(full) == [("ada", 1)]


@pytest.mark.parametrize(("keep_history", "lost"), [(False, 1), (True, 0)])
def test_a_device_is_told_of_its_users_own_message(
    full: MessageStore, *, keep_history: bool, lost: int
) -> None:
    full.send(
        sender_id="bob",
        sender_device_id="laptop",
        user_id="ada",
        copy_to_sender=True,
        keep_history=keep_history,
    )
    assert told(full) == [("ada", lost)]


def test_events_for_many_senders_are_bounded_and_count_every_message(full: MessageStore) -> None:
    for number in range(SYNCHRONIZE_EVENTS_MAX + 5):
        send_past_the_phone(full, sender_id=f"user{number}")
    assert told(full)[SYNCHRONIZE_EVENTS_MAX:] == [("", 5)]


def test_an_acknowledged_event_is_not_counted_again(full: MessageStore) -> None:
    send_past_the_phone(full)
    full.acknowledge(0, full.seqs()[-1])
    send_past_the_phone(full)
    assert told(full) == [("ada", 1)]


def test_a_blocked_sender_causes_no_event(full: MessageStore) -> None:
    full.block("bob", "eve")
    full.send(sender_id="eve")
    assert told(full) == []


def test_at_level_8_a_message_without_history_causes_no_event(full: MessageStore) -> None:
    full.level = 8
    send_past_the_phone(full)
    full.pass_time(DEFAULT_TTL_MS)
    assert told(full) == []


# --- expiry ---------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("fields", "expected"),
    [
        ({}, [("ada", 2)]),
        ({"group_id": "g"}, [("g", 2)]),
        ({"keep_history": True}, [("ada", 0)]),
        ({"keep_history": True, "collapse_key": "k"}, [("ada", 0)]),
        ({"keep_history": True, "group_id": "g"}, [("g", 0)]),
        ({"ttl": {"seconds": 60}}, []),
    ],
)
def test_a_device_is_told_what_expires_by_default(
    store: MessageStore, fields: dict[str, Any], expected: list[tuple[str, int]]
) -> None:
    store.create_group("ada", "bob")
    store.send(**fields)
    store.send(**fields)
    store.pass_time(DEFAULT_TTL_MS)
    assert told(store) == expected


def test_a_device_is_told_of_a_redriven_message_that_expires(store: MessageStore) -> None:
    store.send()
    fail_all(store)
    store.pass_time(DAY_MS)
    store.redrive()
    store.pass_time(DEFAULT_TTL_MS)
    assert told(store) == [("ada", 1)]


def test_an_event_keeps_its_count_however_long_it_waits(store: MessageStore) -> None:
    store.send()
    store.pass_time(DEFAULT_TTL_MS)
    store.pass_time(HISTORY_AGE_MS_MAX)
    assert told(store) == [("ada", 1)]


# --- dead letters ---------------------------------------------------------------------------------


def test_all_of_1200_failed_jobs_stay_and_can_be_redriven(store: MessageStore) -> None:
    for _ in range(1_200):
        store.send()
    fail_all(store)
    assert len(store.dead_seqs()) == 1_200
    assert store.redrive().redriven == 1_200
    check_laws(store.state)


def test_many_dead_letters_expire_in_several_commands(
    store: MessageStore, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(dead_letters, "_FEW_MAX", 2)
    for _ in range(5):
        store.send()
    fail_all(store)
    left = []
    for span_ms in (DEFAULT_TTL_MS, 1_000, 10_000, 0):
        store.pass_time(span_ms)
        left.append(len(store.dead_seqs()))
    assert left == [3, 3, 1, 0]


@pytest.mark.parametrize(("limit", "value"), [("MESSAGES_MAX", 2), ("BYTES_MAX", 2 * 256)])
def test_dead_letters_fill_a_queue_until_they_are_deleted(
    store: MessageStore, monkeypatch: pytest.MonkeyPatch, limit: str, value: int
) -> None:
    monkeypatch.setattr(queues, limit, value)
    store.send()
    store.send()
    fail_all(store)
    assert store.refused("send_message", store.request()) is Reason.QUEUE_FULL
    store.delete_dead_letters(1)
    assert store.send().queued_devices == 1


def test_dead_letters_count_toward_their_senders_share(
    store: MessageStore, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(queues, "MESSAGES_MAX", 8)
    monkeypatch.setattr(open_queue, "QUEUE_UNCOUNTED_MESSAGES_MAX", 0)
    store.do("update_quotas", admin_pb2.UpdateQuotasRequest(quotas={"queue_share_percent": 25}))
    store.send()
    store.send()
    fail_all(store)
    assert store.refused("send_message", store.request()) is Reason.QUEUE_FULL
    assert store.send(sender_id="cyd").queued_devices == 1
    check_laws(store.state)


def test_an_upgrade_keeps_dead_letters_beyond_the_limit(
    store: MessageStore, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(queues, "MESSAGES_MAX", 1)
    for level in (8, 8, 9):
        store.level = level
        store.send()
        fail_all(store)
    assert store.dead_seqs() == [1, 2, 3]
    assert store.queue().dead_bytes == 3 * 256


def test_editing_and_deleting_a_dead_letter_change_the_queues_size(store: MessageStore) -> None:
    name = {"message_id": "job", "sender_id": "ada", "user_id": "bob"}
    store.send("job")
    fail_all(store)
    store.do("edit_message", message_pb2.EditMessageRequest(**name, payload=b"longer"))
    assert store.queue().dead_bytes == 256 + len(b"longer")
    store.do("delete_message", message_pb2.DeleteMessageRequest(**name))
    assert store.queue().dead_bytes == 0


def test_failed_events_do_not_grow_a_full_queue(full: MessageStore) -> None:
    for _ in range(3):
        send_past_the_phone(full)
        fail_all(full)
    assert full.dead_seqs() == [1]
