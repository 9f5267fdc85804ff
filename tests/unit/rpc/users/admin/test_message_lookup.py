"""LookupMessage on one cell: every way in which a message reaches, skips or leaves a queue."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from hashlib import sha256
from typing import Any

import pytest

from kvraft.client import MessageOutcome
from kvraft.machine.users.core import keys
from kvraft.machine.users.queues import dead_letters, outcomes, queues
from kvraft.rpc.users.admin import message_lookup
from kvraft.v1 import admin_pb2, contact_pb2, group_pb2, message_pb2
from tests.unit.machine.users.message_store import DAY_MS, MessageStore
from tests.unit.machine.users.test_check import findings
from tests.unit.rpc.conftest import Failed, Service
from tests.unit.rpc.users.admin.test_admin_service import do


class Support(MessageStore):
    """Ada sends the message `m` to Bob, who has a phone and a laptop, or to their group."""

    def __init__(self, group_id: str = "") -> None:
        super().__init__(("ada", "phone"), ("bob", "phone"), ("bob", "laptop"))
        self.create_group("ada", "bob")
        self.group_id = group_id
        self.to: dict[str, Any] = {"group_id": group_id} if group_id else {"user_id": "bob"}

    def post(self, message_id: str = "m", *, due_in_ms: int = 0, **fields: Any) -> Any:
        if due_in_ms:
            fields["deliver_time"] = {"seconds": (self.now_ms + due_in_ms) // 1_000}
        return self.send(message_id, **self.to, **fields)

    def receive(self, device_id: str = "phone") -> None:
        self.acknowledge(self.queue("bob", device_id).next_seq - 1, device_id=device_id)

    def delete(self) -> None:
        self.do(
            "delete_message", message_pb2.DeleteMessageRequest(message_id="m", sender_id="ada", **self.to)
        )

    def unblock(self) -> None:
        self.do("unblock_user", contact_pb2.UnblockUserRequest(user_id="bob", blocked_id="ada"))

    def leave(self) -> None:
        self.do("remove_group_members", group_pb2.RemoveGroupMembersRequest(group_id="g", user_ids=["bob"]))

    def join(self) -> None:
        self.do("add_group_members", group_pb2.AddGroupMembersRequest(group_id="g", user_ids=["bob"]))

    def conversation(self) -> dict[str, Any]:
        return {"user_id": "bob"} | ({"group_id": "g"} if self.group_id else {"peer_id": "ada"})

    async def explain(self, message_id: str = "m") -> admin_pb2.LookupMessageResponse:
        request = admin_pb2.LookupMessageRequest(
            user_id="bob", sender_id="ada", message_id=message_id, group_id=self.group_id
        )
        sent = message_lookup.read_destination(request, 0, self.now_ms, self.state)
        return await message_lookup.Lookup(
            self.state, request, self.now_ms, lambda: asyncio.sleep(0)
        ).explain(*sent)

    def lookup(self, message_id: str = "m") -> admin_pb2.LookupMessageResponse:
        assert findings(self) == []
        return asyncio.run(self.explain(message_id))

    def outcomes(self, message_id: str = "m") -> list[str]:
        return [MessageOutcome.of(each.outcome).value for each in self.lookup(message_id).devices]

    def log_rows(self) -> list[bytes]:
        """Includes the timers."""
        return [key for key in self.rows() if keys.user_key("bob") + outcomes.TAG in key]


@pytest.fixture(params=["", "g"], ids=["direct", "group"])
def store(request: pytest.FixtureRequest) -> Support:
    return Support(request.param)


def test_a_delivered_message_has_no_records(store: Support) -> None:
    store.post()
    assert store.outcomes() == ["queued", "queued"]
    store.receive()
    assert store.outcomes() == ["acknowledged", "queued"]
    store.pass_time(3 * DAY_MS)
    assert store.outcomes() == ["acknowledged", "queued"]
    store.receive("laptop")
    assert store.log_rows() == []


def test_lookup_of_an_unknown_or_old_id_reports_its_coverage(store: Support) -> None:
    store.post()
    store.receive()
    store.receive("laptop")
    assert store.outcomes() == ["acknowledged"] * 2
    assert store.outcomes("other") == ["not-found"] * 2
    store.pass_time(DAY_MS)
    response = store.lookup()
    assert (response.found, response.since_time.ToMilliseconds()) == (False, store.now_ms - DAY_MS)


def _clear(store: Support) -> None:
    store.do("clear_conversation", message_pb2.ClearConversationRequest(**store.conversation()))


def _dead_letter(store: Support) -> None:
    for _ in range(dead_letters.ATTEMPTS_MAX):
        store.fail(1, device_id="laptop")


ENDS: dict[str, Callable[[Support], object]] = {
    "expired": lambda store: store.pass_time(60_000),
    "deleted": Support.delete,
    "replaced": lambda store: store.post("next", collapse_key="read:position"),
    "purged": lambda store: store.purge(device_id="laptop"),
    "cleared": _clear,
    "dead-letter": _dead_letter,
    "dead-letter-deleted": lambda store: (_dead_letter(store), store.delete_dead_letters(device_id="laptop")),
}


@pytest.mark.parametrize("outcome", ENDS)
def test_only_the_device_that_acknowledged_is_reported_so(store: Support, outcome: str) -> None:
    store.post(ttl={"seconds": 60}, collapse_key="read:position")
    store.receive()
    ENDS[outcome](store)
    store.post("later")
    store.receive("laptop")  # covers the sequence number of the lost message
    assert store.outcomes() == ["acknowledged", outcome]
    assert store.lookup().deleted == (outcome == "deleted")


def test_an_expiry_is_reported_before_it_is_processed_and_for_a_week(store: Support) -> None:
    store.post()
    store.now_ms += 30 * DAY_MS
    assert store.outcomes() == ["expired"] * 2
    store.pass_time()
    store.pass_time(7 * DAY_MS - 1)
    assert store.outcomes() == ["expired"] * 2
    store.pass_time(DAY_MS)
    assert (store.outcomes(), store.log_rows()) == (["not-found"] * 2, [])


def test_lookup_reports_a_disappeared_message() -> None:
    store, settings = Support(), {"disappear_after": {"seconds": 60}}
    request = message_pb2.UpdateConversationSettingsRequest(settings=settings, **store.conversation())
    store.do("update_conversation_settings", request)
    store.post()
    store.pass_time(60_000)
    assert store.outcomes() == ["disappeared"] * 2


def test_a_redriven_dead_letter_can_be_acknowledged(store: Support) -> None:
    store.post()
    _dead_letter(store)
    assert store.lookup().devices[1].attempts == 20
    store.redrive(device_id="laptop")
    store.receive("laptop")
    assert store.outcomes() == ["queued", "acknowledged"]


@pytest.mark.parametrize("is_scheduled", [False, True])
def test_a_lifted_block_is_remembered(store: Support, is_scheduled: bool) -> None:
    if is_scheduled:
        store.post(due_in_ms=60_000)
    store.block("bob", "ada", groups=True)
    store.post()
    store.unblock()
    for _ in range(2):
        assert store.outcomes() == ["blocked"] * 2
        store.pass_time(3 * DAY_MS)

    async def listed() -> list[admin_pb2.DeviceOutcome]:
        return [
            each async for each in message_lookup.undelivered(store.state, "bob", lambda: asyncio.sleep(0))
        ]

    assert [(each.device_id, each.outcome) for each in asyncio.run(listed())] == [
        ("phone", outcomes.BLOCKED),
        ("laptop", outcomes.BLOCKED),
    ]


@pytest.mark.parametrize("days", [0.5, 4, 100])
def test_a_scheduled_message_waits_and_is_acknowledged(store: Support, days: float) -> None:
    store.post(due_in_ms=int(days * DAY_MS))
    assert store.outcomes() == ["scheduled"] * 2
    store.pass_time(int(days * DAY_MS))
    store.receive()
    assert store.outcomes() == ["acknowledged", "queued"]


def test_a_canceled_message_is_never_reported_as_acknowledged(store: Support) -> None:
    store.post(due_in_ms=100 * DAY_MS)
    store.delete()
    assert store.outcomes() == ["canceled"] * 2
    store.pass_time(100 * DAY_MS)
    assert (store.outcomes(), store.lookup().deleted) == (["unknown"] * 2, True)


def test_lookup_reports_full_queues(store: Support, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(queues, "MESSAGES_MAX", 1)
    store.post("first")
    store.post()  # refused
    assert (store.outcomes(), [each.queue_full for each in store.lookup().devices]) == (
        ["not-found"] * 2,
        [True] * 2,
    )
    store.receive()
    store.post()
    store.receive("laptop")
    assert store.outcomes() == ["queued", "queue-full"]


def test_lookup_applies_the_limit_for_jobs() -> None:
    store = Support()
    store.do("update_quotas", admin_pb2.UpdateQuotasRequest(backlog_jobs=1_000))
    for number in range(1_000):
        store.post(f"job{number}", sender_device_id="")
    assert [each.queue_full for each in store.lookup().devices] == [True] * 2
    store.acknowledge(500)
    assert [each.queue_full for each in store.lookup().devices] == [False, True]


def test_lookup_reports_devices_added_or_removed_after_the_send(store: Support) -> None:
    store.post()
    store.register("bob", "tablet")
    assert store.outcomes() == ["queued", "queued", "registered-later"]
    store.purge(device_id="laptop")
    store.remove_device("bob", "laptop")
    assert store.log_rows() == []
    store.register("bob", "laptop")
    assert store.outcomes()[2] == ("registered-later" if store.group_id else "device-removed")
    assert "removed" in MessageOutcome(store.outcomes()[2]).description


def test_membership_counts_at_the_time_of_the_send() -> None:
    store = Support("g")
    store.post("before")
    store.post("scheduled", due_in_ms=60_000)
    store.receive()
    store.leave()
    store.post("between")
    store.join()
    store.pass_time(60_000)
    assert store.outcomes("before") == ["acknowledged", "queued"]
    assert store.outcomes("between") == ["not-member"] * 2
    assert store.outcomes("scheduled") == ["canceled"] * 2


def test_a_muted_conversation_is_still_delivered(store: Support) -> None:
    settings = {"mute_until": {"seconds": store.now_ms // 1_000 + 60}}
    request = message_pb2.UpdateConversationSettingsRequest(settings=settings, **store.conversation())
    store.do("update_conversation_settings", request)
    store.post()
    assert (store.outcomes(), store.lookup().muted) == (["queued"] * 2, True)


def test_a_reused_id_names_the_latest_message(store: Support) -> None:
    store.post(ttl={"seconds": 1})
    store.pass_time(2 * DAY_MS)
    store.post()
    store.receive()
    assert store.outcomes() == ["acknowledged", "queued"]


def test_an_overflowing_log_does_not_turn_a_loss_into_an_acknowledgement(
    store: Support, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(outcomes, "OUTCOMES_MAX", 2)
    for message_id in ("m", "2", "3"):
        store.post(message_id)
    store.receive()
    store.purge(device_id="laptop")
    assert (store.outcomes(), store.outcomes("3")) == (
        ["acknowledged", "unknown"],
        ["acknowledged", "purged"],
    )


def test_a_blocked_sender_cannot_flood_the_records(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(outcomes, "OUTCOMES_MAX", 5)
    monkeypatch.setattr(outcomes, "BLOCKED_OUTCOMES_MAX", 2, raising=False)
    store = Support()
    store.post()
    store.receive()
    store.purge(device_id="laptop")
    store.block("bob", "ada")
    for number in range(10):
        store.post(str(number))
    assert (store.outcomes(), store.outcomes("9")) == (["acknowledged", "purged"], ["blocked"] * 2)
    assert len(list(outcomes.records(store.state, ("bob", "phone")))) == 2
    store.pass_time(2 * DAY_MS)
    assert (store.outcomes("0"), store.outcomes("9")) == (["blocked"] * 2, ["not-found"] * 2)

    store.unblock()
    store.post("keeps the logs")
    store.purge(device_id="laptop")
    store.block("bob", "ada")
    store.pass_time(6 * DAY_MS)
    store.post("later")
    store.pass_time(2 * DAY_MS)
    assert store.outcomes("later") == ["blocked"] * 2


def test_a_loss_before_the_upgrade_is_unknown(store: Support) -> None:
    store.level = 3
    store.post(ttl={"seconds": 1})
    store.pass_time(1_000)
    assert store.log_rows() == []
    store.level = 4
    store.machine.initialize(4, 3)
    store.pass_time(1)
    store.post("new")
    store.receive()
    assert (store.outcomes(), store.outcomes("new")) == (["unknown"] * 2, ["acknowledged", "queued"])


def test_restore_limits_the_lookup_coverage(store: Support) -> None:
    store.post()
    store.receive()
    store.restore()
    assert store.outcomes() == ["unknown", "queued"]
    assert store.lookup("lost").since_time.ToMilliseconds() == store.now_ms


def test_an_erasure_removes_the_records(store: Support) -> None:
    store.post()
    store.purge()
    store.do("erase_user", admin_pb2.EraseUserRequest(user_id="bob"))
    assert store.log_rows() == []
    store.register("bob", "phone")
    assert store.outcomes() == ["not-found"]


def test_long_queues_and_logs_are_read_and_expire_in_steps(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(message_lookup, "SLICE_ROWS", 10)
    store = Support()
    for number in range(250):
        store.post(str(number))
    store.purge()

    async def turns() -> int:
        task, count = asyncio.create_task(store.explain()), 0
        while not task.done():
            await asyncio.sleep(0)
            count += 1
        return count

    assert asyncio.run(turns()) >= 500 // 10
    store.pass_time(8 * DAY_MS)
    assert store.log_rows() == []


def test_every_outcome_has_a_description() -> None:
    assert len({MessageOutcome.of(each).description for each in admin_pb2.MessageOutcome.values()[1:]}) == 20


def test_replaced_messages_hide_no_undelivered_one(service: Service) -> None:
    do(service, register_device={"user_id": "bob", "device_id": "phone"})
    message: dict[str, Any] = {"user_id": "bob", "sender_id": "ada", "content_type": 1, "payload": b"hi"}
    for number in range(25):
        do(service, send_message={"message": message | {"message_id": f"lost{number}"}})
    do(service, purge_queue={"user_id": "bob", "device_id": "phone"})
    for number in range(500):
        do(service, send_message={"message": message | {"message_id": str(number)}, "collapse_key": "place"})
    response = service.call(
        service.admin.GetUndeliveredMessages, admin_pb2.GetUndeliveredMessagesRequest(user_id="bob")
    )
    assert [each.outcome for each in response.outcomes] == [outcomes.PURGED] * 20


def test_a_lookup_is_audited_and_shows_no_content(service: Service) -> None:
    do(service, register_device={"user_id": "bob", "device_id": "phone"})
    name: dict[str, Any] = {"user_id": "bob", "sender_id": "ada", "message_id": "m"}
    do(service, send_message={"message": name | {"content_type": 1, "payload": b"secret"}})
    response = service.call(
        service.admin.LookupMessage, admin_pb2.LookupMessageRequest(note="ticket", **name)
    )
    assert (response.devices[0].outcome, b"secret" in response.SerializeToString()) == (
        outcomes.QUEUED,
        False,
    )
    (entry,) = service.call(service.admin.ListAuditEntries, admin_pb2.ListAuditEntriesRequest()).entries
    assert (entry.subject, entry.note, entry.user_id_sha256) == (
        "LookupMessage",
        "ticket",
        sha256(b"bob").digest(),
    )
    for change, reason in (
        ({"user_id": "nobody"}, "USER_NOT_FOUND"),
        ({"message_id": ""}, "INVALID_ARGUMENT"),
        ({"sender_id": "bob", "group_id": "g"}, "INVALID_ARGUMENT"),
    ):
        with pytest.raises(Failed) as failure:
            service.call(service.admin.LookupMessage, admin_pb2.LookupMessageRequest(**name | change))
        assert failure.value.reason == reason
