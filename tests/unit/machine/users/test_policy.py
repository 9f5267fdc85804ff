"""The legacy policy keeps the results of 0.3.0 at the latest feature level, with the security fixes."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from kvraft.api import media_uris
from kvraft.api.reasons import Reason
from kvraft.internal.v1 import command_pb2
from kvraft.internal.v1.cell_pb2 import RowsCommand
from kvraft.machine import features
from kvraft.machine.cells import copies
from kvraft.machine.space import KvSpace
from kvraft.machine.users.core import keys, policy
from kvraft.machine.users.core.space import Touched, UserSpace
from kvraft.machine.users.media import media_grants
from kvraft.v1 import auth_pb2, contact_pb2, media_pb2, message_pb2, operation_pb2
from kvraft.v1.admin_pb2 import LIFETIME_POLICY_LEGACY as LEGACY
from kvraft.v1.admin_pb2 import LIFETIME_POLICY_STANDARD as STANDARD
from tests.unit.machine.users.message_store import DAY_MS
from tests.unit.machine.users.test_media import REF
from tests.unit.machine.users.test_media_lifetime import Store
from tests.unit.machine.users.test_push import Phones
from tests.unit.machine.users.user_store import UserStore


def choose(store: UserStore, chosen: int) -> None:
    store.apply(command_pb2.Command(user_data={"update_lifetime_policy": {"policy": chosen}}))


@pytest.fixture
def store() -> Iterator[Store]:
    store = Store()
    choose(store, LEGACY)
    yield store
    assert store.findings() == []


@pytest.mark.parametrize(
    ("levels", "expected"),
    [((4,), STANDARD), ((1, 4), LEGACY), ((2, 4), LEGACY), ((2, 3, 4), STANDARD), ((3, 4), STANDARD)],
)
def test_a_cluster_keeps_the_policy_of_its_previous_level(levels: tuple[int, ...], expected: int) -> None:
    store = UserStore()
    for previous, level in zip((0, *levels), levels, strict=False):
        store.machine.initialize(level, previous)
    assert policy.of(store.state, features.LATEST) == expected


@pytest.mark.parametrize(("copied", "expected"), [(None, LEGACY), (STANDARD, STANDARD)])
@pytest.mark.parametrize("is_newer", [False, True])
def test_a_copy_of_the_auth_rows_replaces_the_policy_but_never_removes_it(
    store: Store, copied: int | None, expected: int, is_newer: bool
) -> None:
    source = Store()
    for _ in range(1 + is_newer):
        choose(source, STANDARD)
    rows = [{"key": keys.AUTH, "value": source.state.get(keys.AUTH)}]
    rows += [] if copied is None else [{"key": keys.POLICY, "value": policy.encode(copied)}]
    space = UserSpace(KvSpace(store.state, 100), store.now_ms, Touched(), features.LATEST)
    copies.copy_auth(space, RowsCommand(rows=rows))
    assert policy.of(store.state, features.LATEST) == expected


def test_a_cell_restored_from_0_3_0_takes_the_policy_of_a_cluster_that_0_4_0_finalized() -> None:
    store, level = UserStore(), features.CELL_RESTORE
    policy.after_restore(store.state, level, 2)
    assert policy.of(store.state, level) == LEGACY
    copies.copy_auth(UserSpace(KvSpace(store.state, 100), store.now_ms, Touched(), level), RowsCommand())
    assert policy.of(store.state, level) == STANDARD


def test_an_edit_outlives_the_ttl_of_its_message(store: Store) -> None:
    store.send("m", keep_history=True, ttl={"seconds": 3})
    edit = message_pb2.EditMessageRequest(message_id="m", sender_id="ada", user_id="bob", payload=b"new")
    store.do("edit_message", edit)
    store.wait(5_000)
    assert [each.message.payload for each in store.live() if each.message.event.HasField("edited")] == [
        b"new"
    ]


def test_a_file_outlives_the_history_and_the_group_of_its_message(store: Store) -> None:
    store.create_brief_group("bob")
    store.send(group_id="g", media=REF, keep_history=True)
    store.wait(5_000)
    assert store.receive("bob") == REF.uri
    store.wait(40 * DAY_MS)
    assert store.readers() == {"ada", "bob"}
    store.delete_group()
    store.wait(DAY_MS)
    assert store.readers() == {"ada"}


def test_file_is_still_deleted_with_its_deleted_message(store: Store) -> None:
    store.send("m", media=REF, keep_history=True)
    store.unsend("m", user_id="bob")
    assert store.is_gone()


def test_after_opting_in_a_file_expires_with_a_message_still_in_the_history(store: Store) -> None:
    store.create_brief_group("bob")
    store.send(group_id="g", media=REF, keep_history=True)
    store.receive("bob")
    choose(store, STANDARD)
    store.wait(5_000)
    assert store.is_gone()


def test_a_senders_copy_and_an_edit_outlive_the_history(store: Store) -> None:
    store.register("ada", "tablet")
    for user_id in ("ada", "bob"):
        store.retain(user_id, max_age={"seconds": 2})
    store.send("m", keep_history=True, copy_to_sender=True)
    edit = message_pb2.EditMessageRequest(message_id="m", sender_id="ada", user_id="bob", payload=b"new")
    store.do("edit_message", edit)
    store.wait(5_000)
    for device in (("bob", "phone"), ("ada", "tablet")):
        assert [each.message.payload for each in store.live(*device)] == [b"new", b"new"]


@pytest.mark.parametrize(("disappears", "kept"), [(False, 1), (True, 0)])
def test_only_a_disappearing_dead_letter_expires(store: Store, disappears: bool, kept: int) -> None:
    if disappears:
        request = message_pb2.UpdateConversationSettingsRequest(
            user_id="bob", peer_id="ada", settings={"disappear_after": {"seconds": 60}}
        )
        assert not isinstance(store.do("update_conversation_settings", request), Reason)
        store.acknowledge(store.queue().next_seq - 1)
    store.send(ttl={"seconds": 60})
    store.acknowledge(nacks=(store.seqs()[0],) * 20)
    assert len(store.dead_seqs()) == 1
    store.wait(40 * DAY_MS)
    assert store.redrive().redriven == kept
    store.wait(29 * DAY_MS)
    assert len(store.live()) == kept


@pytest.mark.parametrize("change", ["block", "recipient leaves", "sender leaves", "erasure"])
def test_only_an_erasure_cancels_a_scheduled_message(store: Store, change: str) -> None:
    store.create_group("cy", "ada", "bob")
    store.send("later", group_id="g", deliver_time={"seconds": store.now_ms // 1_000 + 60})
    match change:
        case "block":
            store.block("bob", "ada", groups=True)
        case "erasure":
            store.erase("ada")
        case _:
            store.change_members("remove", "bob" if change == "recipient leaves" else "ada")
    store.wait(61_000)
    assert store.ids() == ([] if change == "erasure" else ["later"])


@pytest.mark.parametrize(("prefix", "is_allowed"), [("", True), ("bob", False)])
def test_deleting_a_forwarded_file_needs_permission_on_its_owner(
    store: Store, prefix: str, is_allowed: bool
) -> None:
    role = auth_pb2.AuthRole(name="r", grants=[{"access": operation_pb2.ACCESS_WRITE, "users": prefix}])
    store.do("update_role", auth_pb2.UpdateRoleRequest(role=role))
    store.do("update_principal", auth_pb2.UpdatePrincipalRequest(principal={"name": "p", "roles": ["r"]}))
    store.send(media=REF)
    store.send(sender_id="bob", user_id="cy", media=REF)
    user_id, media_id = media_uris.parse(store.receive("cy"))
    result = store.do("delete_media", media_pb2.DeleteMediaRequest(user_id=user_id, media_id=media_id), "p")
    assert (result != Reason.FORBIDDEN, store.is_gone()) == (is_allowed, is_allowed)


@pytest.mark.parametrize("chosen", [LEGACY, STANDARD])
def test_the_uris_of_the_latest_deleted_forwards_still_delete_the_file(
    store: Store, chosen: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    def delete(uri: str) -> bool:
        user_id, media_id = media_uris.parse(uri)
        request = media_pb2.DeleteMediaRequest(
            user_id=user_id, media_id=media_id, whole_file=chosen == STANDARD
        )
        return store.do("delete_media", request).deleted

    monkeypatch.setattr(media_grants, "MEDIA_REFERENCES_MAX", 2)
    choose(store, chosen)
    store.send(media=REF)
    uris = []
    for name in "abc":
        store.send(name, sender_id="bob", user_id="cy", media=REF)
        uris.append(store.receive("cy"))
        store.do(
            "delete_message", message_pb2.DeleteMessageRequest(message_id=name, sender_id="bob", user_id="cy")
        )
        assert (store.readers_of(uris[-1]), store.findings()) == (set(), [])
    assert [delete(each) for each in uris] == [False, True, False]
    assert store.is_gone()


@pytest.mark.parametrize(("chosen", "expected"), [(LEGACY, "m"), (STANDARD, "")])
@pytest.mark.parametrize("is_muted", [False, True])
def test_policy_decides_the_alert_for_a_read_message_or_muted_contact(
    chosen: int, expected: str, is_muted: bool
) -> None:
    store = Phones(features.LATEST)
    choose(store, chosen)
    revision = store.say("m")
    if is_muted:
        contact = {"contact_id": "ada", "mute_until": {"seconds": store.now_ms // 1_000 + 60}}
        store.do(
            "update_contact", contact_pb2.UpdateContactRequest(user_id="bob", update={"contact": contact})
        )
    else:
        store.read(revision, peer_id="ada")
    assert store.notify()[0] == expected


@pytest.mark.parametrize("chosen", [LEGACY, STANDARD])
def test_a_muted_conversation_causes_no_alert(chosen: int) -> None:
    store = Phones(features.LATEST)
    choose(store, chosen)
    store.say("m")
    store.mute(60, peer_id="ada")
    assert store.notify()[0] == ""


def test_an_idle_queue_loses_its_expired_dead_letters_within_a_day_of_opting_in(store: Store) -> None:
    store.send(ttl={"seconds": 60})
    store.acknowledge(nacks=(1,) * 20)
    store.wait(40 * DAY_MS)
    assert store.dead_seqs() == [1]
    choose(store, STANDARD)
    store.wait(DAY_MS)
    assert store.dead_seqs() == []


def test_cell_0_sends_the_policy_that_a_finalization_records() -> None:
    store = UserStore()
    before = copies.auth_version(store.state)
    store.machine.initialize(features.LATEST, 3)
    assert copies.auth_version(store.state) != before
