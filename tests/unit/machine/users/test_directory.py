"""Directory versions on sends and edits, and the events for changed keys and low prekeys."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import pytest

from kvraft.api.reasons import Reason
from kvraft.internal.v1.command_pb2 import Command
from kvraft.machine.users.accounts import directory
from kvraft.machine.users.core import placement
from kvraft.node.admission.fairness import EXPENSIVE_WORK_MIN
from kvraft.node.writes.estimate import estimate
from kvraft.v1 import admin_pb2, group_pb2, message_pb2, prekey_pb2, session_pb2
from tests.unit.machine.plain_state import PlainState
from tests.unit.machine.users.history_store import GROUP, HistoryStore, destination
from tests.unit.machine.users.test_media import REF, MediaStore
from tests.unit.machine.users.test_prekeys import prekeys
from tests.unit.machine.users.test_read_markers import connect
from tests.unit.machine.users.test_synchronization import Counting

STALE = Reason.DEVICE_LIST_STALE
KEYED = [("ada", "phone"), ("ada", "web"), ("bob", "phone"), ("bob", "web"), ("cyd", "phone")]


class Store(HistoryStore):
    """A group of ada, bob and cyd. Every device has an identity key, except bob's watch and dan's phone."""

    def __init__(self, level: int = 4) -> None:
        super().__init__(*KEYED, ("bob", "watch"), ("dan", "phone"))
        self.level, latest = level, self.level
        for device in KEYED:
            self.upload(*device, "first")
        self.create_group("ada", "bob", "cyd")
        self.level = latest

    def upload(self, user_id: str, device_id: str, identity: str = "", **fields: Any) -> None:
        request = prekey_pb2.UploadPrekeysRequest(
            user_id=user_id, device_id=device_id, identity_key=identity.encode(), **fields
        )
        assert not isinstance(self.do("upload_prekeys", request), Reason)

    def take(self, actor_id: str = "") -> Any:
        return self.do("take_prekeys", prekey_pb2.TakePrekeysRequest(user_id="bob", actor_id=actor_id))

    def version(self, to: str) -> str:
        return directory.version(self.state, "ada", to, GROUP if to == GROUP else "")

    def erase_and_return(self, user_id: str) -> None:
        self.do("erase_user", admin_pb2.EraseUserRequest(user_id=user_id))
        self.register(user_id, "phone")

    def payloads(self, user_id: str, device_id: str) -> list[bytes]:
        return [each.message.payload for each in self.live(user_id, device_id)]

    def notified(self) -> set[tuple[str, str]]:
        """Returns the user and group of each `directory_changed` event of the last command."""
        receipts = self.machine.touched.receipts
        events = [(device[0], message_pb2.Message.FromString(each)) for device, each in receipts]
        return {(to, each.group_id) for to, each in events if each.event.HasField("directory_changed")}


@pytest.fixture
def store() -> Store:
    return Store()


def sealed(*devices: tuple[str, str], text: str = "for") -> list[dict[str, Any]]:
    return [
        {"user_id": user_id, "device_id": device_id, "payload": f"{text} {device_id}".encode()}
        for user_id, device_id in devices
    ]


def test_cells_agree_on_a_version_whatever_restores_they_know(store: Store) -> None:
    """A new cell never learns of the restore of one that was removed before."""
    older_cell = PlainState()
    older_cell.rows.update(store.rows() | {placement.INCARNATION + (2).to_bytes(4): (1_000).to_bytes(8)})
    assert directory.version(older_cell, "ada", "", GROUP) == store.version(GROUP)


BOTH = ("bob", GROUP)
LOGOUT = session_pb2.RevokeSessionsRequest(user_id="bob")
CHANGES: dict[str, tuple[Callable[[Store], object], tuple[str, ...]]] = {
    "first key": (lambda store: store.upload("bob", "watch", "first"), BOTH),
    "other key": (lambda store: store.upload("bob", "web", "second"), BOTH),
    "own key": (lambda store: store.upload("ada", "web", "second"), BOTH),
    "removed device": (lambda store: store.remove_device("bob", "web"), BOTH),
    "erasure": (lambda store: store.erase_and_return("bob"), BOTH),
    "restore": (lambda store: store.restore(), BOTH),
    "third member's key": (lambda store: store.upload("cyd", "phone", "second"), (GROUP,)),
    "join": (lambda store: store.join("dan"), (GROUP,)),
    "departure": (lambda store: store.leave("cyd"), (GROUP,)),
    "exchanged member": (lambda store: (store.leave("cyd"), store.join("dan")), (GROUP,)),
    "same key": (lambda store: store.upload("bob", "web", "first", sets=[prekeys(1)]), ()),
    "new device without keys": (lambda store: store.register("bob", "tv"), ()),
    "removed device without keys": (lambda store: store.remove_device("bob", "watch"), ()),
    "stranger's key": (lambda store: store.upload("dan", "phone", "first"), ()),
    "title": (lambda store: store.update_group(title="Team"), ()),
    "block": (lambda store: store.block("bob", "ada", groups=True), ()),
    "logout": (
        lambda store: store.do("revoke_sessions", LOGOUT),
        (),
    ),
}


@pytest.mark.parametrize("level", [3, 4], ids=["keys of 0.4.0", "new keys"])
@pytest.mark.parametrize("name", CHANGES)
def test_a_version_is_stale_exactly_after_a_change_of_its_directory(name: str, level: int) -> None:
    store, (change, affected) = Store(level), CHANGES[name]
    versions = {to: store.version(to) for to in BOTH}
    change(store)
    for to, version in versions.items():
        request = store.request(directory_version=version, **destination(to))
        if to in affected:
            assert store.refused("send_message", request) is STALE
            request.directory_version = store.version(to)
        assert not isinstance(store.do("send_message", request), Reason)
    assert store.findings() == []


def test_an_edit_needs_the_current_version(store: Store) -> None:
    for to in BOTH:
        store.post("ada", to, "first")
        name = {"message_id": "first", "sender_id": "ada", **destination(to)}
        edit = message_pb2.EditMessageRequest(payload=b"edited", directory_version=store.version(to), **name)
        store.upload("bob", "web", f"for {to}")
        assert store.refused("edit_message", edit) is STALE
        edit.directory_version = store.version(to)
        store.do("edit_message", edit)
        assert store.texts("ada", to) == ["edited"]


def test_a_retry_returns_the_original_result_and_a_refused_send_can_be_encrypted_again(store: Store) -> None:
    old = {"directory_version": store.version("bob"), "device_payloads": sealed(("bob", "web"))}
    first = store.send("accepted", **old)
    store.upload("bob", "web", "second")
    again = store.send("accepted", **old)
    assert (again.duplicate, again.header.revision) == (True, first.header.revision)
    assert store.send("refused", **old) is STALE
    new = {"directory_version": store.version("bob"), "device_payloads": sealed(("bob", "web"), text="anew")}
    assert not store.send("refused", **new).duplicate
    assert store.send("accepted", **new) is Reason.MESSAGE_ID_REUSED
    assert store.payloads("bob", "web") == [b"for web", b"anew web"]


def test_a_device_without_keys_receives_the_common_payload(store: Store) -> None:
    fields = {"payload": b"common", "device_payloads": sealed(*KEYED[1:4])}
    assert store.send("m", **fields) is STALE
    store.send("m", directory_version=store.version("bob"), **fields)
    received = [store.payloads(*each) for each in (*KEYED[:4], ("bob", "watch"))]
    assert received == [[], [b"for web"], [b"for phone"], [b"for web"], [b"common"]]
    edit = message_pb2.EditMessageRequest(
        message_id="m", sender_id="ada", user_id="bob", payload=b"new", directory_version=store.version("bob")
    )
    edit.device_payloads.add(user_id="bob", device_id="web", payload=b"new web")
    store.do("edit_message", edit)
    assert store.payloads("bob", "web") == [b"new web"] * 2  # the copy and the event
    assert store.payloads("bob", "watch") == [b"new"] * 2


def test_a_version_does_not_excuse_a_payload_for_another_device(store: Store) -> None:
    for device in (("bob", "gone"), ("cyd", "phone")):
        assert store.send(directory_version=store.version("bob"), device_payloads=sealed(device)) is STALE


@pytest.mark.parametrize("device", [("bob", "web"), ("ada", "web")])
def test_a_silent_message_reaches_only_the_devices_that_it_names(store: Store, device) -> None:
    fields = {"silent": True, "scope_group_id": GROUP, "device_payloads": sealed(device)}
    assert store.send(directory_version=store.version("bob"), **fields) is STALE
    assert not isinstance(store.send(directory_version=store.version(GROUP), **fields), Reason)
    assert [each for each in (*KEYED, ("bob", "watch")) if store.live(*each)] == [device]


def test_other_refusals_precede_a_stale_version(store: Store) -> None:
    assert store.send(user_id="nobody", directory_version="old") is Reason.USER_NOT_FOUND
    assert store.send(group_id=GROUP, sender_id="dan", directory_version="old") is Reason.NOT_MEMBER


def test_a_recreated_group_has_another_version_and_a_deleted_one_leaves_no_row(store: Store) -> None:
    version = store.version(GROUP)
    store.do("delete_group", group_pb2.DeleteGroupRequest(group_id=GROUP))
    assert store.findings() == []
    store.create_group("ada", "bob", "cyd")
    assert store.send(group_id=GROUP, directory_version=version) is STALE


def test_checking_a_version_reads_no_member_of_a_group(store: Store) -> None:
    directory.version(reader := Counting(store.state), "ada", "", GROUP)
    assert reader.rows == 2  # one of the group, and one of its shard


def test_connected_devices_with_keys_are_notified_of_a_key_change(store: Store, monkeypatch) -> None:
    store.register("eve", "phone")
    store.upload("eve", "phone", "first")
    for user_id in ("ada", "bob", "dan", "eve"):
        connect(store, user_id, ephemeral_read_receipts=True)
    connect(store, "cyd")
    for peer_id in ("dan", "eve"):
        store.post("bob", peer_id, "hello")
    store.block("ada", "bob", groups=True)
    store.upload("bob", "web", "second")
    assert store.notified() == {("bob", ""), ("eve", ""), ("ada", GROUP), ("bob", GROUP)}
    store.block("eve", "bob")
    monkeypatch.setattr(directory, "DIRECTORY_EVENT_MEMBERS_MAX", 2)
    version = store.version(GROUP)
    store.remove_device("bob", "web")
    assert (store.notified(), store.version(GROUP) == version) == ({("bob", "")}, False)


def low_events(store: Store) -> list[int]:
    assert all(each.message.event.HasField("low_prekeys") for each in store.live())
    return store.seqs()


def test_device_is_notified_when_its_prekeys_run_low_and_run_out(store: Store) -> None:
    store.upload("bob", "phone", low_prekey_threshold=3)
    for device_id in ("phone", "web"):
        store.upload("bob", device_id, "second", sets=[prekeys(1, 2, 3, 4, last_resort=9)])
    queued = []
    for _ in range(5):
        store.take()
        queued.append(low_events(store))
    assert queued == [[], [1], [1], [2], [2]]
    assert (store.live("bob", "web"), store.conversation("bob", "bob")) == ([], None)
    assert store.findings() == []


def test_device_is_notified_that_a_restore_discarded_its_prekeys(store: Store) -> None:
    store.upload("bob", "phone", sets=[prekeys(1, 2)], low_prekey_threshold=1)
    revision = store.restore()
    (seq,) = low_events(store)
    assert seq > revision
    assert store.findings() == []


def test_a_block_does_not_change_which_prekeys_are_taken() -> None:
    plain, blocking = Store(), Store()
    blocking.block("bob", "ada", groups=True)
    for store in (plain, blocking):
        store.upload("bob", "phone", sets=[prekeys(1)])
    assert blocking.take("ada") == plain.take("ada")


def test_device_payloads_can_accompany_a_file() -> None:
    store = MediaStore()
    store.upload()
    version, opaque = directory.version(store.state, "ada", "bob", ""), message_pb2.CONTENT_TYPE_OPAQUE
    payloads = sealed(("bob", "phone"))
    store.send(media=REF, content_type=opaque, device_payloads=payloads, directory_version=version)
    (queued,) = store.live()
    assert (queued.message.payload, queued.message.media.uri) == (b"for phone", REF.uri)
    assert store.readers() == {"ada", "bob"}


@pytest.mark.parametrize(
    ("user_id", "identity", "is_expensive"),
    [("ada", b"second", True), ("ada", b"first", False), ("ada", b"", False), ("dan", b"first", False)],
)
def test_a_new_identity_key_of_a_group_member_is_paced_as_an_expensive_write(
    user_id: str, identity: bytes, is_expensive: bool
) -> None:
    request = {"user_id": user_id, "device_id": "phone", "identity_key": identity}
    command = Command(user_data={"upload_prekeys": request}).SerializeToString()
    assert (estimate(Store().state, command) >= EXPENSIVE_WORK_MIN) == is_expensive
