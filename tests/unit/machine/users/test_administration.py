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
SERVICE, MODERATOR, BOB = {"principal": "app"}, {"principal": "mod"}, {"principal": "user:bob"}
ALL_KEYS = {"start": b"k", "end": b"l", "limit": 10}


class Store(MediaStore):
    """Has something for each command to delete."""

    def __init__(self) -> None:
        super().__init__()
        self.register("bob", "web")
        self.upload()
        self.run(update_role={"role": {"name": "mod", "grants": [{"access": "ACCESS_ADMIN", "users": ""}]}})
        self.run(update_principal={"principal": {"name": "mod", "roles": ["mod"]}})
        self.run(update_principal={"principal": {"name": "app", "roles": ["service"]}})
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
        rows = self.state.scan(keys.audit_key(before + 1), keys.AUDIT[1])
        return [audit.decode(row) for _, row in rows]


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
@pytest.mark.parametrize("caller", [ROOT, MODERATOR, SERVICE, BOB], ids=lambda caller: caller["principal"])
def test_the_caller_decides_whether_a_command_is_recorded(kind: str, caller: dict[str, Any]) -> None:
    store = Store()
    entries = store.entries_of({"user_data": {kind: REQUESTS[kind](store)}}, caller)
    is_administrator = caller is ROOT or (caller is MODERATOR and kind != "close_session")
    is_recorded = is_administrator or (caller is not BOB and kind in administration.ADMINISTRATIVE)
    assert [each.principal for each in entries] == [caller["principal"]] * is_recorded
    for entry in entries:
        assert entry.action == AuditEntry.ACTION_OPERATE, "released clients decode no new action"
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
def test_only_an_administrators_deletion_of_keys_is_recorded(command: dict[str, Any]) -> None:
    assert Store().entries_of(command, SERVICE) == []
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
        {"revoke_lease": {"lease_id": store.lock_id, "audit": True}},
    ):
        assert len(store.entries_of(command, caller)) == 1, command


def test_a_revocation_is_recorded_unless_it_may_release_a_lock() -> None:
    store = Store()
    assert store.entries_of({"revoke_lease": {"lease_id": store.lock_id}}, SERVICE) == []
    (entry,) = store.entries_of({"revoke_lease": {"lease_id": store.lease_id}}, SERVICE)
    assert entry.subject == f"RevokeLease lease={store.lease_id} keys=0 sessions=1"


def test_level_8_records_none_of_them() -> None:
    store = Store()
    store.level = 8
    for command in (
        {"user_data": {"purge_queue": PHONE}},
        {"delete_range": {**ALL_KEYS, "audit": True}},
        {"revoke_lease": {"lease_id": store.lease_id}},
    ):
        assert store.entries_of(command, ROOT) == []
