"""Leases with `per_conversation` on one cell. `tests/sim/test_notifications.py` covers several."""

from __future__ import annotations

import pytest

from kvraft.machine.users.check import StateCheck
from kvraft.machine.users.push import notifications
from kvraft.machine.users.queues import push_feed, queues
from kvraft.v1 import push_pb2
from tests.unit.machine.users.test_absence import DESTINATIONS, WEB, Store

LAPTOP = {"user_id": "bob", "device_id": "laptop"}


class Phone(Store):
    def __init__(self) -> None:
        super().__init__()
        self.options = {"per_conversation": True, "badge_excludes_muted": True}
        self.register(**LAPTOP)
        self.create_group("ada", "bob")
        self.set_period(7)
        self.visit()
        self.call("set_push_token", **WEB, token={"token": "t"})

    def pushes(self, after_s: int = 0, **result) -> list[str]:
        """Returns each push's message or kind, and its badge count."""
        self.wait(after_s * 1_000)
        sent = []
        while next(push_feed.ready(self.state), None):
            for each in self.call("lease_push_entries", **self.options).entries:
                lease = {name: getattr(each, name) for name in ("user_id", "device_id", "lease_revision")}
                self.call("acknowledge_push_entries", results=[lease | result])
                kind = each.alert.message_id or ("retract" if each.retracts else "update")
                sent.append(f"{kind} {each.unread_count}")
        return sent

    def mute(self, seconds: int, user_id: str = "bob", **conversation: str) -> None:
        settings = {"mute_until": {"seconds": self.now_ms // 1_000 + seconds}}
        self.call(
            "update_conversation_settings",
            user_id=user_id,
            settings=settings,
            update_mask={"paths": ["mute_until"]},
            **conversation,
        )

    def read(self) -> None:
        self.call("mark_read", **LAPTOP, peer_id="ada", through_revision=self.machine.revision)

    def retract(self, message_id: str, **to: str) -> None:
        self.call("delete_message", sender_id="ada", message_id=message_id, **to or {"user_id": "bob"})


@pytest.fixture
def phone():
    yield (phone := Phone())
    check = StateCheck(phone.state)
    while check.step(1_000):
        pass
    assert not check.findings


@pytest.mark.parametrize("keep_history", [True, False])
def test_a_failed_alert_is_not_hidden_by_a_later_group_message(phone, keep_history) -> None:
    phone.chat("direct", keep_history=keep_history)
    phone.pushes(outcome=push_pb2.PUSH_OUTCOME_RETRY, retry_delay={"seconds": 10})
    phone.chat("g1", "g2", group_id="g")
    assert phone.pushes(10) == [f"{each} {2 + keep_history}" for each in ("direct", "g2")]
    assert phone.pushes(900) == []


@pytest.mark.parametrize("queue_size", [2, 100])
def test_more_chats_than_the_row_or_the_queue_holds_are_all_announced(phone, monkeypatch, queue_size) -> None:
    monkeypatch.setattr(notifications, "CHATS_MAX", 2)
    monkeypatch.setattr(queues, "MESSAGES_MAX", queue_size)
    for number in range(8):
        phone.call("create_group", group={"group_id": f"g{number}"}, owner_id="ada", member_ids=["bob"])
        phone.send(f"m{number}", group_id=f"g{number}", keep_history=True)
    assert phone.pushes() == [f"m{number} 8" for number in range(8)]


def test_25_muted_messages_to_100_phones_cause_no_push(phone) -> None:
    users = [f"user{number}" for number in range(100)]
    for each in users:
        phone.register(each, "phone")
        phone.call("set_push_token", user_id=each, device_id="phone", token={"token": each})
    phone.call("create_group", group={"group_id": "big"}, owner_id="ada", member_ids=users)
    for each in users:
        phone.mute(86_400, each, group_id="big")
    for number in range(25):
        phone.chat(f"m{number}", group_id="big")
        assert not number or not list(push_feed.ready(phone.state))
        assert phone.pushes(5) == []


@pytest.mark.parametrize("conversation", [{"peer_id": "ada"}, {"group_id": "g"}])
@pytest.mark.parametrize("excludes_muted", [True, False])
def test_a_mute_closes_a_notification_and_its_end_restores_it(phone, conversation, excludes_muted) -> None:
    phone.options["badge_excludes_muted"] = excludes_muted
    phone.chat("a", **conversation if "group_id" in conversation else {})
    phone.pushes()
    phone.mute(600, **conversation)
    assert phone.pushes() + phone.pushes(60) == [f"update {int(not excludes_muted)}"]
    assert (phone.pushes(500), phone.pushes(41)) == ([], ["a 1"])


def test_muting_a_contact_closes_its_notification(phone) -> None:
    phone.chat("a")
    phone.pushes()
    contact = {"contact_id": "ada", "mute_until": {"seconds": 1 << 33}}
    phone.call("batch_update_contacts", user_id="bob", updates=[{"contact": contact}])
    assert phone.pushes() + phone.pushes(60) == ["update 0"]


def test_an_unmute_by_the_phone_itself_announces_the_newest_message(phone) -> None:
    phone.mute(600, group_id="g")
    for each in "ab":
        phone.chat(each, group_id="g")
        assert phone.pushes() == []
    phone.mute(0, group_id="g", device_id="web")
    assert phone.pushes() == ["b 2"]


def test_leaving_a_muted_group_causes_no_alert(phone) -> None:
    phone.mute(600, group_id="g")
    phone.chat("a", group_id="g")
    phone.pushes()
    phone.call("remove_group_members", group_id="g", user_ids=["bob"])
    assert "a 1" not in phone.pushes() + phone.pushes(700)


def test_ten_exchanges_on_a_laptop_cause_one_update(phone) -> None:
    for number in range(10):
        phone.chat(f"m{number}")
        assert phone.pushes(5) == [f"m{number} 1"]
        phone.read()
        phone.chat(f"r{number}", sender_id="bob", sender_device_id="laptop", user_id="ada")
        assert phone.pushes(5) == []
    assert (phone.pushes(60), phone.pushes(900)) == (["update 0"], [])


def test_the_badge_falls_for_a_message_that_the_open_app_received(phone) -> None:
    phone.chat("a")
    phone.receive(**WEB)
    phone.read()
    assert phone.pushes() + phone.pushes(60) == ["update 0"]


@DESTINATIONS
@pytest.mark.parametrize("is_absent", [False, True])
def test_text_is_retracted_at_once_and_then_once_a_minute(phone, to, is_absent) -> None:
    if is_absent:
        phone.stay_away()
        phone.read()
        assert phone.queue(**WEB).absent_seq
    phone.chat("a", "b", **to)
    phone.retract("b", **to)
    assert phone.pushes() == ["a 1"]
    phone.call("edit_message", sender_id="ada", message_id="a", payload=b"new", **to)
    assert phone.pushes() == ["retract 1"]
    phone.retract("a", **to)
    assert (phone.pushes(), phone.pushes(60)) == ([], ["retract 0"])


def test_a_disappeared_message_is_retracted_after_a_visit_and_with_an_empty_queue(phone) -> None:
    settings = {
        "settings": {"disappear_after": {"seconds": 30}},
        "update_mask": {"paths": ["disappear_after"]},
    }
    phone.call("update_conversation_settings", user_id="ada", peer_id="bob", **settings)
    phone.chat("a")
    assert phone.pushes() == ["a 1"]
    phone.receive(**WEB)
    phone.visit()
    assert (phone.pushes(29), phone.pushes(2)) == ([], ["retract 0"])


def test_a_browser_gets_only_alerts_and_retractions(phone) -> None:
    phone.call("set_push_token", **WEB, token={"token": "t", "alerts_only": True})
    phone.chat("a")
    assert phone.pushes() == ["a 1"]
    phone.read()
    assert phone.pushes() + phone.pushes(900) == []
    phone.retract("a")
    assert phone.pushes() == ["retract 0"]


def test_push_worker_without_notification_options_gets_legacy_entries(phone) -> None:
    phone.chat("a")
    phone.pushes()
    phone.options = {}
    phone.chat("b")
    phone.chat("c", group_id="g")
    assert phone.pushes() == ["c 3"]
    phone.read()
    assert phone.pushes() == ["update 1"]
    assert not push_feed.find(phone.state, **WEB).HasField("notifications")


def test_notification_options_are_ignored_below_their_feature_level(phone) -> None:
    phone.level = 5
    phone.mute(600, peer_id="ada")
    phone.chat("a")
    assert phone.pushes() == ["update 1"]


@pytest.mark.parametrize("command", ["delete_push_token", "remove_device", "erase_user"])
def test_pending_notification_update_is_dropped_with_its_push_token(phone, command) -> None:
    phone.mute(600, group_id="g")
    phone.chat("a")
    phone.pushes()
    phone.read()
    phone.pushes()
    phone.call(command, **{"user_id": "bob"} if command == "erase_user" else WEB)
    assert phone.pushes(60) == []


@DESTINATIONS
def test_a_message_that_a_background_app_received_during_an_outage_is_announced(phone, to) -> None:
    phone.chat("announced", sender_id="cyd")
    phone.pushes()
    epoch = phone.connect()
    phone.chat("seen in the app", sender_id="dan")
    phone.call("set_reachability", **WEB, epoch=epoch, is_unreachable=True)
    phone.chat("a", **to)
    phone.receive(**WEB, epoch=epoch)
    assert (phone.pushes(), phone.pushes(900)) == (["a 3"], [])


def test_a_mute_that_ends_after_a_visit_announces_the_chat(phone) -> None:
    phone.mute(600, group_id="g")
    phone.chat("a", group_id="g")
    phone.pushes()
    phone.receive(**WEB)
    phone.visit()
    assert (phone.pushes(590), phone.pushes(11)) == ([], ["a 1"])


@pytest.mark.parametrize("alerts_only", [False, True])
@pytest.mark.parametrize("cause", ["delete_group", "clear_conversation", "erase_user", "retention"])
def test_text_is_retracted_when_its_history_is_removed(phone, cause, alerts_only) -> None:
    phone.call("set_push_token", **WEB, token={"token": "t", "alerts_only": alerts_only})
    if cause == "retention":
        settings = {"history_retention": {"max_age": {"seconds": 3_600}}}
        phone.call("update_user_settings", user_id="bob", settings=settings)
    phone.chat("a", **{} if cause == "retention" else {"group_id": "g"})
    assert phone.pushes() == ["a 1"]
    if cause == "retention":
        phone.wait(7_200_000)
    elif cause == "erase_user":  # of the last member
        phone.call("remove_group_members", group_id="g", user_ids=["bob"])
        phone.pushes()
        phone.call(cause, user_id="ada")
    else:
        phone.call(cause, group_id="g", **LAPTOP if cause == "clear_conversation" else {})
    assert (phone.pushes(60), phone.pushes(900)) == (["retract 0"], [])


def test_the_next_owner_of_an_erased_id_inherits_no_notification(phone) -> None:
    phone.mute(600, group_id="g")
    phone.chat("a", group_id="g")
    phone.chat("b")
    [entry] = phone.call("lease_push_entries", **phone.options).entries
    phone.call("erase_user", user_id="bob")
    assert not [key for key, row in phone.rows().items() if b"web" in key or b"uada" in row]
    phone.register(**WEB)
    phone.call("set_push_token", **WEB, token={"token": "t"})
    late = phone.call("acknowledge_push_entries", results=[WEB | {"lease_revision": entry.lease_revision}])
    assert (late.acknowledged, phone.pushes(900)) == (0, [])
