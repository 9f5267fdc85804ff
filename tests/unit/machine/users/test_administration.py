"""Which deletions and logouts are in the audit log, and whose."""

from __future__ import annotations

from collections.abc import Callable
from hashlib import sha256
from typing import Any

import pytest

from kvraft.api.operations import carried, operations, rpcs
from kvraft.internal.v1.command_pb2 import Command
from kvraft.machine.results import Failed
from kvraft.machine.users import administration
from kvraft.machine.users.auth import audit
from kvraft.machine.users.core import keys
from kvraft.machine.users.queues.dead_letters import ATTEMPTS_MAX
from kvraft.v1.admin_pb2 import AuditEntry
from kvraft.v1.user_data_pb2 import UserDataCommand
from tests.unit.machine.users.test_media import MediaStore

OWN_ENTRY = """CreateToken DeleteIssuer DeletePrincipal DeleteRole DeleteSubscription DeleteToken DisableAuth
    EnableAuth EraseUser ExportUser LookupMessage SuspendUser UpdateIssuer UpdateLifetimePolicy
    UpdatePrincipal UpdateQuotas UpdateRole UpdateSubscription"""
"""The RPCs whose commands always write an entry."""
OF_KEYS_AND_LEASES = "BatchWrite CompareAndSet Delete DeleteRange RevokeLease Txn"
CARRIERS = "BatchCall BatchSendMessages ConnectDevice Multiplex Pipeline"
UNRECORDED = """
    AcknowledgeChanges AcknowledgeMessages AcknowledgePushEntries AddGroupMembers BatchUpdateContacts
    BlockUser CompactRevisions CreateGroup EditMessage GrantLease ImportGroup ImportHistory Increment
    KeepAliveLease KeepAliveLeases LeaseChanges LeaseMessages LeasePushEntries MarkRead OpenSession Put
    ReceiveMessages RegisterClient RegisterDevice SendMessage SetGroupMemberRole SetPushToken SetReaction
    TakePrekeys Touch UnblockUser UnregisterClient UpdateContact UpdateConversationSettings UpdateGroup
    UpdateUserSettings UploadContacts UploadMedia UploadPrekeys"""
"""The writes that create, change or consume data as part of an application's work."""

PHONE = {"user_id": "bob", "device_id": "phone"}
ROOT = {"principal": "root", "is_operator": True}
SERVICE, DESK, BOB = {"principal": "app"}, {"principal": "desk"}, {"principal": "user:bob"}
ALL_KEYS = {"start": b"k", "end": b"l", "limit": 10}


class Store(MediaStore):
    """Has something for each command to delete."""

    def __init__(self) -> None:
        super().__init__()
        self.register("bob", "web")
        self.upload()
        self.create_group("ada", "bob")
        self.send("dead")
        for _ in range(ATTEMPTS_MAX):
            self.fail(1)
        self.send("m", keep_history=True)
        self.run(update_contact={"user_id": "bob", "update": {"contact": {"contact_id": "ada"}}})
        self.run(set_push_token={**PHONE, "token": {"token": "t"}})
        self.lease_id, self.lock_id = self.grant(), self.grant()
        self.run(open_session={**PHONE, "lease_id": self.lease_id})
        self.epoch = self.machine.revision
        for put in ({"key": b"k1"}, {"key": b"k2"}, {"key": b"lock", "lease_id": self.lock_id}):
            self.apply(Command(put=put))
        self.apply(Command(of_owner={"owner_id": "bob", "command": {"put": {"key": b"k-secret"}}}))

    def run(self, **command: Any) -> None:
        self.entries_of({"user_data": command}, {})

    def entries_of(self, command: dict[str, Any], caller: dict[str, Any]) -> list[AuditEntry]:
        """Applies a command that must succeed, and returns the entries that it has added."""
        before = self.machine.revision
        result = self.apply(Command(**command, **caller)).result
        assert not isinstance(result, Failed), result
        return [each for each in self.log() if each.revision > before]

    def log(self, *, with_deletions: bool = True) -> list[AuditEntry]:
        """Returns the entries, oldest first."""
        rows = audit.rows_before(self.state, keys.AUDIT[1], with_deletions=with_deletions)
        return [audit.decode(row) for _, row in rows][::-1]


def digest(name: str) -> str:
    return sha256(name.encode()).hexdigest()[:16]


REQUESTS: dict[str, Callable[[Store], dict[str, Any]]] = {
    "delete_dead_letters": lambda _: PHONE,
    "delete_group": lambda _: {"group_id": "g"},
    "purge_queue": lambda _: PHONE,
    "redrive_dead_letters": lambda _: PHONE,
    "remove_device": lambda _: PHONE,
    "revoke_sessions": lambda _: PHONE,
    "clear_conversation": lambda _: {"user_id": "bob", "peer_id": "ada"},
    "close_session": lambda store: {**PHONE, "epoch": store.epoch},
    "delete_contact": lambda _: {"user_id": "bob", "contact_id": "ada"},
    "delete_media": lambda _: {"user_id": "ada", "media_id": "f"},
    "delete_message": lambda _: {"sender_id": "ada", "user_id": "bob", "message_id": "m"},
    "delete_push_token": lambda _: PHONE,
    "remove_group_members": lambda _: {"group_id": "g", "user_ids": ["bob"]},
}
KEY_DELETIONS: list[dict[str, Any]] = [
    {"delete": {"key": b"k1"}},
    {"delete_range": ALL_KEYS},
    {"txn": {"success": [{"delete": {"key": b"k1"}}]}},
    {"list": {"commands": [{"delete": {"key": b"k1"}}]}},
]


def test_every_write_of_the_api_is_recorded_or_known_to_be_routine() -> None:
    rows, requests = operations(), carried(UserDataCommand)
    by_name = {row.name: row for row in rows.values()}
    writes = {each.name for each in rpcs().values() if by_name[each.name].changes_state}
    recorded = {rows[requests[kind]].name for kind in administration.COMMANDS}
    recorded |= {name for name in writes if by_name[name].is_audited}
    assert sorted(writes - recorded) == sorted(
        f"{OWN_ENTRY} {OF_KEYS_AND_LEASES} {CARRIERS} {UNRECORDED}".split()
    )
    assert REQUESTS.keys() == administration.COMMANDS


@pytest.mark.parametrize("kind", REQUESTS)
@pytest.mark.parametrize("caller", [ROOT, DESK, {}, BOB], ids=["root", "desk", "without auth", "end user"])
def test_every_caller_but_an_end_user_is_recorded(kind: str, caller: dict[str, Any]) -> None:
    store = Store()
    entries = store.entries_of({"user_data": {kind: REQUESTS[kind](store)}}, caller)
    is_recorded = caller is ROOT if kind == "close_session" else caller is not BOB
    assert [each.principal for each in entries] == [caller.get("principal", "")] * is_recorded
    for entry in entries:
        assert entry.action == AuditEntry.ACTION_DELETE
        assert entry.subject.startswith(kind.title().replace("_", ""))
        assert not {"bob", "phone"} & set(entry.subject.replace("=", " ").split()), "an erasure leaves no ID"


def test_an_entry_says_what_was_done_to_whom() -> None:
    (entry,) = Store().entries_of({"user_data": {"purge_queue": PHONE}}, SERVICE)
    assert entry.subject == f"PurgeQueue user={digest('bob')} device={digest('phone')} purged=1"
    assert entry.user_id_sha256 == sha256(b"bob").digest()


def test_a_command_that_changes_nothing_has_no_entry() -> None:
    store = Store()
    assert store.entries_of({"user_data": {"purge_queue": {**PHONE, "user_id": "ada"}}}, ROOT) == []
    assert store.entries_of({"delete": {"key": b"none"}}, ROOT) == []
    assert store.entries_of({"put": {"key": b"k1", "return_previous": True}}, ROOT) == []


@pytest.mark.parametrize("command", KEY_DELETIONS, ids=lambda command: next(iter(command)))
def test_only_an_administrators_deletion_of_single_keys_is_recorded(command: dict[str, Any]) -> None:
    assert len(Store().entries_of(command, SERVICE)) == ("delete_range" in command)
    (entry,) = Store().entries_of(command, ROOT)
    assert "first='k1'" in entry.subject


def test_an_entry_about_owned_keys_names_no_key() -> None:
    command = {"of_owner": {"owner_id": "bob", "command": {"delete_range": ALL_KEYS}}}
    (entry,) = Store().entries_of(command, ROOT)
    assert entry.subject == f"DeleteKeys deleted=1 user={digest('bob')}"


@pytest.mark.parametrize("caller", [ROOT, SERVICE, {}], ids=["root", "service", "without auth"])
def test_a_request_can_ask_for_its_entry(caller: dict[str, Any]) -> None:
    store = Store()
    for command in (
        {"txn": {"success": [{"delete": {"key": b"k1"}}], "audit": True}},
        {"delete_range": {**ALL_KEYS, "audit": True}},
        {"user_data": {"close_session": {**PHONE, "epoch": store.epoch, "audit": True}}},
        {"revoke_lease": {"lease_id": store.lock_id}},
    ):
        assert len(store.entries_of(command, caller)) == 1, command


@pytest.mark.parametrize("caller", [DESK, {}], ids=["desk", "without auth"])
def test_a_revocation_says_what_it_has_ended(caller: dict[str, Any]) -> None:
    store = Store()
    (entry,) = store.entries_of({"revoke_lease": {"lease_id": store.lock_id}}, caller)
    assert entry.subject == f"RevokeLease lease={store.lock_id} keys=1 sessions=0 first='lock'"
    (entry,) = store.entries_of({"revoke_lease": {"lease_id": store.lease_id}}, caller)
    assert entry.subject.endswith(f"keys=0 sessions=1 user={digest('bob')} users=1")
    assert entry.user_id_sha256 == sha256(b"bob").digest()


def test_a_node_revokes_its_own_empty_lease_without_an_entry() -> None:
    store = Store()
    assert store.entries_of({"revoke_lease": {"lease_id": store.grant()}}, {}) == []


@pytest.mark.parametrize("caller", [ROOT, SERVICE, {}], ids=["root", "service", "without auth"])
def test_logouts_displace_only_earlier_logouts_of_their_caller(
    caller: dict[str, Any], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(audit, "ENTRIES_MAX", 3)
    monkeypatch.setattr(audit, "DELETIONS_MAX", 3)
    store, logout = Store(), {"user_data": {"revoke_sessions": PHONE}}
    (erasure,) = store.entries_of({"user_data": {"erase_user": {"user_id": "ada"}}}, ROOT)
    others = store.entries_of({"user_data": {"purge_queue": PHONE}}, caller) + store.entries_of(logout, DESK)
    logouts = [entry for _ in range(10) for entry in store.entries_of(logout, caller)]
    assert list(audit.erasures_after(store.state, 0)) == [erasure]
    assert store.log() == [erasure, *others, *logouts[-3:]]
    assert len(list(store.state.scan(keys.DELETION_CHAINS, b"\x08"))) == len(others) + 3
    assert store.log(with_deletions=False) == [erasure], "released clients verify one chain"


def test_level_8_records_none_of_them() -> None:
    store = Store()
    store.level = 8
    for command in (
        {"user_data": {"purge_queue": PHONE}},
        {"delete_range": {**ALL_KEYS, "audit": True}},
        {"revoke_lease": {"lease_id": store.lease_id}},
    ):
        assert store.entries_of(command, ROOT) == []
