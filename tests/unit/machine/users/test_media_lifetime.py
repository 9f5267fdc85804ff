"""A file goes with its last message, and a forward does not name the uploader."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

import pytest

from kvraft.api import media_uris
from kvraft.api.reasons import Reason
from kvraft.machine import features
from kvraft.machine.users import due
from kvraft.machine.users.media import media_grants, media_rows
from kvraft.v1 import admin_pb2, group_pb2, media_pb2, message_pb2, settings_pb2
from tests.unit.machine.users.message_store import DAY_MS
from tests.unit.machine.users.test_media import REF, USERS, MediaStore


class Store(MediaStore):
    """Has ada's file."""

    def __init__(self, level: int = features.LATEST, **reservation: Any) -> None:
        super().__init__()
        self.level = level
        self.upload(**reservation)

    def wait(self, ms: int = 0) -> None:
        self.pass_time(ms)
        while due.exists(self.state, self.now_ms, self.level):
            self.pass_time()

    def retain(self, user_id: str, **retention: object) -> None:
        settings = {"history_retention": retention}
        request = settings_pb2.UpdateUserSettingsRequest(user_id=user_id, settings=settings)
        assert not isinstance(self.do("update_user_settings", request), Reason)

    def create_brief_group(self, *member_ids: str) -> None:
        group = {"group_id": "g", "history_retention": {"max_age": {"seconds": 2}}}
        self.do(
            "create_group", group_pb2.CreateGroupRequest(group=group, owner_id="ada", member_ids=member_ids)
        )

    def shorten_group(self) -> None:
        """Leaves the expiry of the messages that are already queued."""
        group = {"group_id": "g", "history_retention": {"max_age": {"seconds": 2}}}
        self.do(
            "update_group",
            group_pb2.UpdateGroupRequest(group=group, update_mask={"paths": ["history_retention"]}),
        )

    def delete_group(self) -> None:
        assert self.do("delete_group", group_pb2.DeleteGroupRequest(group_id="g")).deleted

    def receive(self, user_id: str) -> str:
        """Acknowledges a user's messages, and returns the URI in the last."""
        last = self.live(user_id)[-1]
        self.acknowledge(last.seq, user_id=user_id)
        return last.message.media.uri

    def readers_of(self, uri: str) -> set[str]:
        return {each for each in USERS if media_grants.readable(self.state, *media_uris.parse(uri), each)}

    def is_gone(self) -> bool:
        used = media_rows.usage(self.state, media_rows.usage_key("ada"))
        return (used.files, used.size_bytes, len(self.garbage()), self.readers()) == (0, 0, 1, set())


@pytest.fixture
def store() -> Iterator[Store]:
    store = Store()
    yield store
    assert store.findings() == []


def test_file_expires_with_the_groups_retention(store: Store) -> None:
    store.create_brief_group("bob")
    store.send(group_id="g", media=REF, keep_history=True)
    store.receive("bob")
    store.wait(1_999)
    assert store.readers() == {"ada", "bob"}
    store.wait(1)
    assert store.is_gone()


def test_a_channels_file_is_for_later_members_too_but_not_for_blockers(store: Store) -> None:
    group = {"group_id": "g", "broadcast": True}
    store.do("create_group", group_pb2.CreateGroupRequest(group=group, owner_id="ada", member_ids=["bob"]))
    store.block("bob", "ada", groups=True)
    store.send(group_id="g", media=REF, keep_history=True, ttl={"seconds": 60})
    assert store.readers() == {"ada"}
    store.do("add_group_members", group_pb2.AddGroupMembersRequest(group_id="g", user_ids=["cy"]))
    assert store.readers() == {"ada", "cy"}
    store.shorten_group()
    store.wait(59_000)
    assert not store.is_gone()  # a queue may still have the post
    store.wait(1_000)
    assert store.is_gone()


def test_a_backlog_does_not_keep_a_file_beyond_a_groups_retention(store: Store) -> None:
    store.create_brief_group("bob")
    for _ in range(40):
        store.send(user_id="bob")
    store.send(group_id="g", media=REF, keep_history=True)
    store.wait(2_000)
    assert store.is_gone()


def test_only_a_member_with_a_queued_copy_keeps_access_until_shortly_after_receiving_it(store: Store) -> None:
    others = [f"a{number}" for number in range(60)]
    for user_id in others:
        store.register(user_id, "phone")
    store.create_group("ada", "bob", "cy", *others)
    store.send(group_id="g", media=REF, keep_history=True)
    store.shorten_group()
    for user_id in ("bob", *others):
        store.receive(user_id)
    store.send(user_id="bob")
    for _ in range(5):
        store.wait(DAY_MS)
        assert (store.readers(), store.findings()) == ({"ada", "cy"}, [])
    store.receive("cy")
    store.wait(DAY_MS)
    assert store.readers() == {"ada", "cy"}
    store.wait(DAY_MS)
    assert store.is_gone()


@pytest.mark.parametrize("end", ["expiry", "erasure", "device"])
def test_file_expires_with_a_copy_that_is_never_received(store: Store, end: str) -> None:
    store.create_group("ada", "bob")
    for _ in range(40):
        store.send(user_id="bob")
    store.send(group_id="g", media=REF, keep_history=True)
    store.shorten_group()
    store.wait(2_000)
    assert store.readers() == {"ada", "bob"}
    if end == "erasure":
        store.erase("bob")
    elif end == "device":
        store.register("bob", "web")
        store.remove_device("bob", "phone")
    store.wait(30 * DAY_MS if end == "expiry" else 60_000)
    store.wait(60_000)
    assert store.is_gone()


@pytest.mark.parametrize(("keep_history", "age_ms"), [(False, 0), (True, 0), (True, 2_000)])
def test_file_is_deleted_with_its_group(store: Store, *, keep_history: bool, age_ms: int) -> None:
    store.create_brief_group("bob")
    for _ in range(1 if keep_history else 101):
        store.send(group_id="g", media=REF, keep_history=keep_history)
    store.wait(age_ms)
    store.delete_group()
    assert store.findings() == []
    store.wait()
    assert store.is_gone()


def test_a_new_group_with_the_same_id_keeps_its_files(store: Store) -> None:
    store.create_group("ada", "bob")
    store.send(group_id="g", media=REF)
    store.delete_group()
    store.create_group("ada", "cy")
    store.send(group_id="g", media=REF)
    store.wait()
    assert store.readers() == {"ada", "cy"}
    assert [each.references for each in media_rows.files_of(store.state, "ada")] == [1]


@pytest.mark.parametrize("level", [2, 4, 5, features.LATEST])
@pytest.mark.parametrize("first", ["ada", "bob"])
def test_a_file_lasts_while_either_side_has_the_message(store: Store, first: str, level: int) -> None:
    store.level = level
    store.send(media=REF, keep_history=True)
    store.level = features.LATEST
    store.receive("bob")
    store.retain(first, max_messages=1)
    store.send(keep_history=True)
    store.wait()
    assert store.readers() == ({"ada"} if first == "bob" and level > 2 else {"ada", "bob"})
    store.retain("bob" if first == "ada" else "ada", max_messages=1)
    store.wait()
    assert store.is_gone()


def test_a_message_to_oneself_has_one_side(store: Store) -> None:
    store.retain("ada", max_age={"seconds": 366 * 86_400})
    store.send(user_id="ada", media=REF, keep_history=True)
    store.wait(366 * DAY_MS)
    assert store.is_gone()


def test_the_file_of_a_blocked_sender_lasts_as_long_as_any_other(store: Store) -> None:
    store.block("bob", "ada")
    store.retain("ada", max_age={"seconds": 2})
    store.send(media=REF, keep_history=True)
    store.wait(366 * DAY_MS - 1)
    assert store.readers() == {"ada"}
    store.wait(1)
    assert store.is_gone()


def test_without_history_a_file_outlasts_the_acknowledgement_and_the_default_ttl(store: Store) -> None:
    store.send(media=REF)
    store.receive("bob")
    store.wait(400 * DAY_MS)
    assert store.readers() == {"ada", "bob"}


def expiring_store(level: int = features.LATEST) -> Store:
    """Returns a store whose file expires with its message."""
    store = Store(level, expires_with_message=True)
    store.create_group("ada", "bob")
    return store


@pytest.mark.parametrize("to", [{"user_id": "bob"}, {"group_id": "g"}])
@pytest.mark.parametrize(
    ("options", "days"),
    [({}, 30), ({"ttl": {"seconds": 40 * 86_400}}, 40), ({"deliver_time": {"seconds": 5 * 86_400}}, 35)],
)
def test_a_file_can_expire_with_a_message_without_history(to: Any, options: Any, days: int) -> None:
    store = expiring_store()
    if "deliver_time" in options:
        options = {"deliver_time": {"seconds": store.now_ms // 1_000 + options["deliver_time"]["seconds"]}}
    store.send(media=REF, **to, **options)
    store.wait(days * DAY_MS - 1_000)
    assert store.readers_of(store.receive("bob")) == {"ada", "bob"}
    store.wait(1_000)
    assert (store.is_gone(), store.findings()) == (True, [])


@pytest.mark.parametrize(("level", "keep_history"), [(7, False), (features.LATEST, True)])
def test_the_default_ttl_spares_history_and_earlier_levels(level: int, *, keep_history: bool) -> None:
    store = expiring_store(level)
    store.send(media=REF, keep_history=keep_history)
    store.wait(31 * DAY_MS)
    assert store.readers() == {"ada", "bob"}


@pytest.mark.parametrize("keep_history", [False, True])
def test_a_ttl_ends_access_only_without_history(store: Store, *, keep_history: bool) -> None:
    store.send(media=REF, ttl={"seconds": 5}, keep_history=keep_history)
    store.wait(4_999)
    assert store.readers() == {"ada", "bob"}
    store.wait(1)
    assert store.readers() == {"ada", "bob"} if keep_history else store.is_gone()


def test_the_ttl_of_a_scheduled_message_starts_when_it_is_due(store: Store) -> None:
    store.send(media=REF, ttl={"seconds": 5}, deliver_time={"seconds": store.now_ms // 1_000 + 100})
    store.wait(100_000)
    assert store.readers_of(store.receive("bob")) == {"ada", "bob"}
    store.wait(5_000)
    assert store.is_gone()


@pytest.mark.parametrize("keep_history", [False, True])
def test_a_file_disappears_with_its_message(store: Store, *, keep_history: bool) -> None:
    group = {"group_id": "g", "disappear_after": {"seconds": 5}}
    store.do("create_group", group_pb2.CreateGroupRequest(group=group, owner_id="ada", member_ids=["bob"]))
    store.send(group_id="g", media=REF, keep_history=keep_history)
    store.wait(4_999)
    assert store.readers() == {"ada", "bob"}
    store.wait(1)
    assert store.is_gone()


def test_a_member_who_clears_a_group_loses_access_to_its_earlier_files(store: Store) -> None:
    store.create_group("ada", "bob", "cy")
    store.send(group_id="g", media=REF, keep_history=True)
    store.do("clear_conversation", message_pb2.ClearConversationRequest(user_id="bob", group_id="g"))
    assert store.readers() == {"ada", "cy"}
    store.send(group_id="g", media=REF, keep_history=True)
    assert store.readers() == {"ada", "bob", "cy"}


@pytest.mark.parametrize("to", [{"group_id": "g"}, {"user_id": "bob"}])
def test_file_is_deleted_if_the_history_quota_evicts_its_message_at_once(store: Store, to: dict) -> None:
    store.create_group("ada", "bob")
    quotas = admin_pb2.Quotas(user_history_bytes=10_000, group_history_bytes=10_000)
    store.do("update_quotas", admin_pb2.UpdateQuotasRequest(quotas=quotas, evict_history=True))
    store.send(media=REF, keep_history=True, payload=bytes(60_000), **to)
    store.wait()
    assert store.readers_of(store.receive("bob")) == {"ada", "bob"}
    for _ in range(2):
        store.wait(10_000)
    assert store.is_gone()


def test_a_reused_message_id_has_its_own_share(store: Store) -> None:
    store.send("m", media=REF, keep_history=True)
    store.wait(2 * DAY_MS)
    store.send("m", media=REF, keep_history=True)
    store.unsend("m", user_id="bob")
    assert store.readers() == {"ada", "bob"}


def test_erasing_both_sides_of_a_forward_frees_the_uploaders_quota(store: Store) -> None:
    store.send("first", media=REF)
    store.send(sender_id="bob", user_id="cy", media=REF, keep_history=True)
    store.unsend("first", user_id="bob")
    uri = store.receive("cy")
    store.erase("bob")
    assert store.readers_of(uri) == {"ada", "cy"}
    store.erase("cy")
    assert store.is_gone()


def test_a_forward_names_its_sender(store: Store) -> None:
    store.send(media=REF)
    assert store.receive("bob") == REF.uri
    forward = store.request("fwd", sender_id="bob", user_id="cy", media=REF, keep_history=True)
    store.do("send_message", forward)
    assert store.do("send_message", forward).duplicate
    second = store.receive("cy")
    assert not any(b"ada" in row for key, row in store.rows().items() if key[4:7] == b"cy\0")
    store.send(sender_id="cy", user_id="di", media={"uri": second})
    third = store.receive("di")
    assert [media_uris.parse(each)[0] for each in (second, third)] == ["bob", "cy"]
    assert (store.readers_of(second), store.readers_of(third)) == ({"ada", "bob", "cy"}, {"ada", "cy", "di"})
    assert store.readers() == set(USERS)
    assert store.readers_of(third.replace("/cy/", "/di/")) == set()

    store.unsend("fwd", "bob", user_id="cy")
    assert (store.readers_of(second), store.readers_of(third)) == (set(), {"ada", "cy", "di"})
    store.send(user_id="di", media={"uri": third})
    assert store.receive("di") == REF.uri


def test_deleting_the_uri_of_a_forward_ends_its_access_and_keeps_the_file(store: Store) -> None:
    store.send(media=REF)
    store.send(sender_id="bob", user_id="cy", media=REF)
    uri = store.receive("cy")
    request = media_pb2.DeleteMediaRequest(user_id="bob", media_id=media_uris.parse(uri)[1])
    assert [store.do("delete_media", request).deleted for _ in range(2)] == [True, False]
    assert (store.readers_of(uri), store.readers()) == (set(), {"ada", "bob"})


def test_a_file_keeps_its_name(store: Store) -> None:
    name = store.reserve("named", file_name="résumé.pdf")
    committed = store.step(media_pb2.UpdateUploadCommand.STEP_COMMIT, name, "named", timeout_ms=DAY_MS)
    assert committed.media.file_name == "résumé.pdf"


def test_requests_to_synchronize_do_not_keep_a_file(store: Store) -> None:
    for number in range(40):
        store.send(sender_id=f"stranger-{number}", keep_history=True)
    store.wait(31 * DAY_MS)
    assert sum(each.message.event.HasField("synchronize") for each in store.live()) == 40
    store.upload()  # the first has expired
    store.send(media=REF, keep_history=True)
    for user_id in ("ada", "bob"):
        store.retain(user_id, max_age={"seconds": 2})
    for _ in range(29):
        store.wait(DAY_MS)
    assert store.readers() == {"ada", "bob"}
    for _ in range(3):
        store.wait(DAY_MS)
    assert store.readers() == set()
