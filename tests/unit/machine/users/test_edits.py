"""Per-device payloads, edits, deletions and events, as they appear in queues."""

from __future__ import annotations

import json

import pytest

from kvraft.api.reasons import Reason
from kvraft.internal.v1 import command_pb2
from kvraft.machine.users.check import StateCheck
from kvraft.machine.users.queues import dead_letters, queues
from kvraft.v1 import admin_pb2, group_pb2, history_pb2, message_pb2
from tests.unit.machine.users.message_store import DAY_MS, MessageStore, check_laws

DEVICES = ("ada", "phone"), ("ada", "web"), ("bob", "phone"), ("bob", "tv"), ("cy", "phone")


@pytest.fixture
def store():
    store = MessageStore(*DEVICES)
    yield store
    check_laws(store.state)
    check = StateCheck(store.state)
    while check.step(1_000):
        pass
    assert not check.findings


def payloads(*devices, text=""):
    return [
        {"user_id": user, "device_id": device, "payload": f"{text}{user}/{device}".encode()}
        for user, device in devices
    ]


def name(message_id="m", **fields):
    return {"message_id": message_id, "sender_id": "ada", "device_id": "phone"} | (
        fields if "group_id" in fields else {"user_id": "bob"} | fields
    )


def edit(store, payload=b"new", **fields):
    return store.do("edit_message", message_pb2.EditMessageRequest(payload=payload, **name(**fields)))


def delete(store, **fields):
    return store.do("delete_message", message_pb2.DeleteMessageRequest(**name(**fields)))


def queued(store, *device):
    """Returns the kind of event, or None, and the payload of each message."""
    return [(each.message.event.WhichOneof("event"), each.message.payload) for each in store.live(*device)]


def test_each_device_gets_its_own_payload_once(store) -> None:
    first = store.send("m", device_payloads=payloads(*DEVICES[1:4]))
    again = store.send("m", device_payloads=payloads(*reversed(DEVICES[1:4])))
    assert (first.duplicate, again.duplicate, first.queued_devices) == (False, True, 2)
    assert [queued(store, *each) for each in DEVICES[:4]] == [
        [],
        [(None, b"ada/web")],
        [(None, b"bob/phone")],
        [(None, b"bob/tv")],
    ]
    assert store.send("m", device_payloads=payloads(*DEVICES[1:4], text="other")) is Reason.MESSAGE_ID_REUSED


@pytest.mark.parametrize("is_blocked", [False, True])
def test_a_stale_device_list_is_refused_with_the_difference(store, is_blocked) -> None:
    if is_blocked:
        store.block("bob", "ada")
    request = store.request(device_payloads=payloads(("bob", "phone"), ("bob", "gone")))
    assert store.refused("send_message", request) is Reason.DEVICE_LIST_STALE
    failed = store.apply(command_pb2.Command(user_data={"send_message": request})).result
    listed = {key: [tuple(each.values()) for each in json.loads(value)] for key, value in failed.metadata}
    assert listed == {"missing_devices": [("ada", "web"), ("bob", "tv")], "extra_devices": [("bob", "gone")]}


def test_copies_request_no_receipt_and_collapse_per_recipient(store) -> None:
    for user_id, text in (("bob", b"1"), ("cy", b"2"), ("bob", b"3")):
        store.send(
            user_id=user_id, payload=text, copy_to_sender=True, collapse_key="place", request_receipt=True
        )
    assert queued(store, "ada", "web") == [(None, b"2"), (None, b"3")]
    store.acknowledge(3, user_id="ada", device_id="web")
    assert queued(store, "ada", "phone") == []


def test_an_edit_changes_queued_copies_in_place_and_reaches_every_device(store) -> None:
    store.send("m", payload=b"old")
    store.send(payload=b"later")
    store.acknowledge(2, device_id="tv")
    edit(store)
    assert queued(store, "bob", "phone") == [(None, b"new"), (None, b"later"), ("edited", b"new")]
    assert store.live()[0].message.HasField("edit_time")
    assert queued(store, "bob", "tv") == queued(store, "ada", "web") == [("edited", b"new")]
    assert queued(store, "ada", "phone") == []


def test_an_edit_can_have_a_payload_for_each_device(store) -> None:
    store.send("m", device_payloads=payloads(*DEVICES[1:4]))
    assert edit(store, device_payloads=payloads(*DEVICES[2:4])) is Reason.DEVICE_LIST_STALE
    edit(store, device_payloads=payloads(*DEVICES[1:4], text="2:"))
    assert queued(store, "bob", "tv") == [(None, b"2:bob/tv"), ("edited", b"2:bob/tv")]


def test_a_deletion_is_final_and_leaves_no_content(store) -> None:
    store.send("m", payload=b"secret", keep_history=True, copy_to_sender=True)
    assert delete(store).deleted
    assert not delete(store).deleted
    assert edit(store) is Reason.MESSAGE_NOT_FOUND
    assert store.send("m", payload=b"secret").duplicate
    assert queued(store, "bob", "phone") == [("deleted", b"")]
    assert not any(b"secret" in row for row in store.rows().values())


@pytest.mark.parametrize("sender_id", ["bob", "cy"])
def test_only_the_sender_can_change_a_message(store, sender_id) -> None:
    store.create_group("ada", "bob", "cy")
    direct = store.send("m", keep_history=True).header.revision
    in_group = store.send("m", group_id="g", keep_history=True).header.revision
    for fields in (
        {"revision": direct},
        {"revision": direct, "user_id": "ada"},
        {"revision": in_group, "group_id": "g"},
    ):
        request = message_pb2.DeleteMessageRequest(**name(**fields) | {"sender_id": sender_id})
        assert store.refused("delete_message", request) is Reason.MESSAGE_NOT_FOUND


def test_after_a_day_a_message_is_found_by_its_revision_in_the_history(store) -> None:
    kept = store.send("m", keep_history=True).header.revision
    other = store.send("n").header.revision
    store.pass_time(3 * DAY_MS)
    assert edit(store) is edit(store, message_id="n", revision=other) is Reason.MESSAGE_NOT_FOUND
    edit(store, revision=kept)
    assert queued(store, "bob", "tv")[0] == (None, b"new")


def test_scheduled_dead_and_redriven_copies_are_found(store) -> None:
    store.send("dead", payload=b"old")
    for _ in range(dead_letters.ATTEMPTS_MAX):
        store.fail(1)
        store.fail(1, device_id="tv")
    store.send("m", payload=b"old", deliver_time={"seconds": store.now_ms // 1_000 + 60})
    for _ in range(20):
        store.send()
    store.redrive(device_id="tv")
    edit(store)
    delete(store, message_id="dead")
    assert store.dead_seqs() == []
    assert "dead" not in store.ids("bob", "tv")
    store.pass_time(60_000)
    assert queued(store, "bob", "tv")[20:] == [("deleted", b""), (None, b"new")]


def test_a_blocked_sender_deletes_but_does_not_edit_and_cannot_tell(store) -> None:
    store.remove_device("ada", "web")
    store.send("m", payload=b"old")
    store.block("bob", "ada")
    revision = store.machine.revision
    assert edit(store).HasField("edit_time")
    assert queued(store, "bob", "phone") == [(None, b"old")]
    assert delete(store).deleted
    assert store.machine.revision == revision + 2
    assert queued(store, "bob", "phone") == [("deleted", b"")]


def test_a_block_that_widens_to_groups_hides_only_the_deletions_of_later_messages(store) -> None:
    store.create_group("ada", "bob")
    store.block("bob", "ada")
    store.now_ms += 1_000
    store.send("read", group_id="g")
    store.acknowledge(1)
    store.now_ms += 1_000
    store.block("bob", "ada", groups=True)
    store.send("blocked", group_id="g")

    delete(store, message_id="read", group_id="g")
    delete(store, message_id="blocked", group_id="g")

    assert [each.message.event.deleted.message_id for each in store.live()] == ["read"]


@pytest.mark.parametrize("to", [{}, {"group_id": "g"}], ids=["direct", "group"])
@pytest.mark.parametrize(
    ("level", "lifetime_policy", "expected"),
    [
        (5, admin_pb2.LIFETIME_POLICY_STANDARD, ["read"]),
        (4, admin_pb2.LIFETIME_POLICY_STANDARD, ["read", "later"]),
        (5, admin_pb2.LIFETIME_POLICY_LEGACY, ["read", "later"]),  # which cancels nothing
    ],
)
def test_a_block_hides_the_deletion_of_a_scheduled_message_that_it_canceled(
    store, to, level, lifetime_policy, expected
) -> None:
    store.level = level
    store.apply(command_pb2.Command(user_data={"update_lifetime_policy": {"policy": lifetime_policy}}))
    store.create_group("ada", "bob")
    for message_id, delay_s in (("read", 60), ("later", 120)):
        store.send(message_id, deliver_time={"seconds": store.now_ms // 1_000 + delay_s}, **to)
    store.pass_time(60_000)
    store.block("bob", "ada", groups=True)
    store.pass_time(60_000)
    store.acknowledge(store.seqs()[-1])

    delete(store, message_id="read", **to)
    delete(store, message_id="later", **to)

    assert [each.message.event.deleted.message_id for each in store.live()] == expected


def test_a_group_edit_shares_one_body_and_skips_later_members(store) -> None:
    store.create_group("ada", "bob")
    store.send("m", group_id="g", payload=b"old")
    store.do("add_group_members", group_pb2.AddGroupMembersRequest(group_id="g", user_ids=["cy"]))
    edit(store, group_id="g", payload=b"unique text")
    assert queued(store, "cy", "phone") == []
    assert sum(b"unique text" in row for row in store.rows().values()) == 2  # the message and the event


def test_an_edit_cannot_exceed_the_quota(store, monkeypatch) -> None:
    store.send("m", payload=b"old")
    monkeypatch.setattr(queues, "BYTES_MAX", 300)
    edit(store, payload=bytes(100))
    assert queued(store, "bob", "phone") == [(None, b"old"), ("synchronize", b"")]
    monkeypatch.undo()


def test_membership_events_are_ordered_with_the_messages(store) -> None:
    group = {"group_id": "g", "membership_events": True}
    store.do("create_group", group_pb2.CreateGroupRequest(group=group, owner_id="ada", member_ids=["bob"]))
    store.send(group_id="g", payload=b"1")
    store.do(
        "add_group_members", group_pb2.AddGroupMembersRequest(group_id="g", user_ids=["cy"], actor_id="ada")
    )
    store.send(group_id="g", payload=b"2")
    store.do("remove_group_members", group_pb2.RemoveGroupMembersRequest(group_id="g", user_ids=["cy"]))
    store.send(group_id="g", payload=b"3")
    store.do("erase_user", admin_pb2.EraseUserRequest(user_id="ada"))
    store.do("delete_group", group_pb2.DeleteGroupRequest(group_id="g"))

    def seen(user_id):
        return " ".join(
            each.message.payload.decode()
            or message_pb2.MembershipChange.Name(each.message.event.membership.change)[18:]
            for each in store.live(user_id)
        )

    assert seen("bob") == "CREATED 1 ADDED 2 REMOVED 3 LEFT DELETED"
    assert seen("cy") == "ADDED 2 REMOVED"
    assert store.live()[-2].message.event.membership.new_owner_id == "bob"


def test_read_receipts_collapse_and_respect_privacy(store) -> None:
    revisions = [store.send(keep_history=True).header.revision for _ in range(4)]

    def read(position, **fields):
        request = history_pb2.MarkReadRequest(
            user_id="bob", peer_id="ada", device_id="phone", through_revision=revisions[position], **fields
        )
        return store.do("mark_read", request).unread_count

    def markers(*device):
        return [
            each.message.event.read.through_revision
            for each in store.live(*device)
            if each.message.HasField("event")
        ]

    assert [read(0), read(1), read(0), read(2, suppress_receipt=True)] == [3, 2, 2, 1]
    store.block("ada", "bob")
    assert read(3) == 0
    assert (markers("ada", "web"), markers("bob", "tv"), markers("bob", "phone")) == (
        [revisions[1]],
        [revisions[3]],
        [],
    )


def test_expired_history_leaves_no_rows(store) -> None:
    retention = {"max_age": {"seconds": 366 * 86_400}}
    store.do("update_quotas", admin_pb2.UpdateQuotasRequest(history_retention=retention))
    store.create_group("ada", "bob")
    store.send(keep_history=True)
    revision = store.send(group_id="g", keep_history=True).header.revision
    store.do("mark_read", history_pb2.MarkReadRequest(user_id="bob", group_id="g", through_revision=revision))

    def history_keys():
        tags = [(key, key[4:].partition(b"\0")[2][:1]) for key in store.rows()]
        return [
            key
            for key, tag in tags
            if key[0] == 0x0E or (key[0] == 4 and key[3] in (1, 7) and tag in (b"a", b"h", b"t"))
        ]

    store.pass_time(365 * DAY_MS)
    assert history_keys()
    store.pass_time(DAY_MS)
    store.pass_time(7 * DAY_MS)
    store.pass_time(30 * DAY_MS)  # the journals record the removal for up to two such periods
    store.pass_time(30 * DAY_MS)
    assert history_keys() == []


@pytest.mark.parametrize("actor_id", ["", "ada"])
@pytest.mark.parametrize("to", [{"user_id": "bob"}, {"group_id": "g"}], ids=["direct", "group"])
def test_after_a_day_a_queued_message_without_history_can_be_deleted(actor_id: str, to: dict) -> None:
    store = MessageStore()
    store.create_group("ada", "bob")
    store.send("m", **to)
    (queued,) = store.live()
    store.pass_time(3 * 86_400_000)

    def deletion(**fields: str) -> message_pb2.DeleteMessageRequest:
        named = {"message_id": "m", "sender_id": "ada", "actor_id": actor_id, **to, **fields}
        return message_pb2.DeleteMessageRequest(revision=queued.entry.revision, **named)

    for wrong in ({"message_id": "other"}, {"sender_id": "bob", "actor_id": actor_id and "bob"}):
        assert store.refused("delete_message", deletion(**wrong)) is Reason.MESSAGE_NOT_FOUND
    assert store.do("delete_message", deletion()).deleted
    assert [each.message.event.deleted.message_id for each in store.live()] == ["m"]


def test_the_next_owner_of_an_id_cannot_delete_a_queued_message() -> None:
    store = MessageStore()
    store.send("m")
    (queued,) = store.live()
    store.pass_time(3 * 86_400_000)
    store.do("erase_user", admin_pb2.EraseUserRequest(user_id="ada"))
    store.register("ada", "phone")
    assert delete(store, revision=queued.entry.revision, actor_id="ada") is Reason.MESSAGE_NOT_FOUND
