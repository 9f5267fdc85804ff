"""Rights under commands: what a principal may do counts until the moment at which a command is applied."""

from __future__ import annotations

from hashlib import sha256

import pytest
from google.protobuf.message import Message

from kvraft.api.limits import LIST_WORK_MAX
from kvraft.api.reasons import Reason
from kvraft.internal.v1 import command_pb2
from kvraft.machine.results import Failed, ListResult, Result, UserDataResult
from kvraft.machine.users.auth import audit
from kvraft.machine.users.core import keys
from kvraft.v1 import admin_pb2, auth_pb2, operation_pb2
from tests.unit.machine.users.user_store import UserStore


class Cluster(UserStore):
    """With the principal ann, who has the role writer."""

    def __init__(self) -> None:
        super().__init__()
        self.role("writer")
        self.principal("ann", "writer")

    def role(self, name: str) -> None:
        grant = auth_pb2.Grant(access=operation_pb2.ACCESS_WRITE, users=name)
        role = auth_pb2.AuthRole(name=name, grants=[grant])
        self.do("update_role", auth_pb2.UpdateRoleRequest(role=role))

    def principal(self, name: str, *roles: str) -> None:
        principal = auth_pb2.Principal(name=name, roles=roles)
        self.do("update_principal", auth_pb2.UpdatePrincipalRequest(principal=principal))

    def token(self, principal: str, sha256: bytes) -> str:
        """Its id."""
        request = auth_pb2.CreateTokenRequest(principal=principal, sha256=sha256)
        request.expire_time.FromMilliseconds(self.now_ms + 1_000)
        token_id: str = self.do("create_token", request).token_id
        return token_id

    def put(self, by: str, let_in: int, sequence: int = 0) -> Reason | None:
        """A put of somebody who was let in at a revision: why it failed."""
        command = command_pb2.Command(put={"key": b"k", "value": b"v"}, principal=by, rights_revision=let_in)
        if sequence:
            command.client_id, command.sequence = self.client, sequence
        result = self.apply(command).result
        return result.reason if isinstance(result, Failed) else None

    def register(self, owner: str) -> None:
        command = command_pb2.Command(principal=owner)
        command.register_client.SetInParent()
        self.client = self.apply(command).revision


@pytest.fixture
def cluster() -> Cluster:
    return Cluster()


@pytest.mark.parametrize("change", ["role", "role's end", "principal", "principal's end"])
def test_a_command_is_not_applied_if_permissions_changed_since_it_was_admitted(
    cluster: Cluster, change: str
) -> None:
    let_in = cluster.machine.revision
    assert cluster.put("ann", let_in) is None
    match change:
        case "role":
            cluster.role("writer")
        case "role's end":
            cluster.do("delete_role", auth_pb2.DeleteRoleRequest(role="writer"))
        case "principal":
            cluster.principal("ann")
        case "principal's end":
            cluster.do("delete_principal", auth_pb2.DeletePrincipalRequest(principal="ann"))
    rows = cluster.rows()
    assert cluster.put("ann", let_in) is Reason.CALLER_CHANGED
    assert cluster.rows() == rows
    assert cluster.put("ann", cluster.machine.revision) is None


def test_permission_change_does_not_refuse_unaffected_principals(cluster: Cluster) -> None:
    cluster.principal("bob")
    let_in = cluster.machine.revision
    cluster.role("other")
    cluster.principal("carl", "writer")
    assert cluster.put("ann", let_in) is None
    cluster.role("writer")
    assert cluster.put("bob", let_in) is None
    assert cluster.put("user:dan", 0) is None


def test_request_id_refused_for_changed_permissions_is_reusable(cluster: Cluster) -> None:
    cluster.register("ann")
    let_in = cluster.machine.revision
    assert cluster.put("ann", let_in, sequence=1) is None
    cluster.role("writer")
    assert cluster.put("ann", let_in, sequence=1) is None, "it was applied before, and is answered the same"
    assert cluster.put("ann", let_in, sequence=2) is Reason.CALLER_CHANGED
    assert cluster.put("ann", cluster.machine.revision, sequence=2) is None


def test_last_administrator_cannot_be_removed(cluster: Cluster) -> None:
    admin = auth_pb2.Grant(access=operation_pb2.ACCESS_ADMIN, resource=operation_pb2.RESOURCE_AUTH)
    cluster.do("update_role", auth_pb2.UpdateRoleRequest(role={"name": "chief", "grants": [admin]}))
    cluster.principal("root", "chief")
    token_id = cluster.token("root", bytes(32))
    last = {
        "update_role": auth_pb2.UpdateRoleRequest(role={"name": "chief"}),
        "delete_role": auth_pb2.DeleteRoleRequest(role="chief"),
        "update_principal": auth_pb2.UpdatePrincipalRequest(principal={"name": "root", "roles": ["viewer"]}),
        "delete_principal": auth_pb2.DeletePrincipalRequest(principal="root"),
        "delete_token": auth_pb2.DeleteTokenRequest(token_id=token_id),
    }
    cluster.do("enable_auth", auth_pb2.EnableAuthRequest())
    for kind, request in last.items():
        assert cluster.refused(kind, request, by="root") is Reason.NO_ADMIN

    cluster.principal("other", "admin")
    other_id = cluster.token("other", bytes(31) + b"1")
    assert not isinstance(cluster.do("delete_token", last["delete_token"], by="root"), Reason)
    cluster.do("delete_token", auth_pb2.DeleteTokenRequest(token_id=other_id))
    assert list(cluster.state.scan(*keys.TOKENS)) == [], "a restore ends all of them"


def test_token_scans_count_toward_the_work_budget(cluster: Cluster) -> None:
    """Nobody else is served meanwhile: a batch may do no more of it than of anything."""
    for number in range(100):
        cluster.principal(f"p{number}", "writer")
        for each in range(4):
            cluster.token(f"p{number}", b"%32d" % (4 * number + each))
    cluster.principal("root", "admin")
    cluster.token("root", b"\xff" * 32)
    cluster.do("enable_auth", auth_pb2.EnableAuthRequest())

    def last_of(**change: Message) -> Result:
        commands = [command_pb2.Command(user_data=change)] * 1_000
        result = cluster.apply(command_pb2.Command(list={"commands": commands}, principal="root")).result
        assert isinstance(result, ListResult)
        return result.answers[-1].result

    role = auth_pb2.UpdateRoleRequest(role={"name": "reader"})
    assert last_of(update_role=role) == Failed(Reason.TOO_MUCH_WORK, LIST_WORK_MAX)
    token = auth_pb2.CreateTokenRequest(principal="p1", sha256=bytes(32))
    token.expire_time.FromMilliseconds(cluster.now_ms + 1_000)
    assert last_of(create_token=token) == Failed(Reason.TOO_MUCH_WORK, LIST_WORK_MAX)
    principal = auth_pb2.UpdatePrincipalRequest(principal={"name": "p1", "roles": ["writer"]})
    assert isinstance(last_of(update_principal=principal), UserDataResult), "who never was one"


def test_each_audit_entry_has_the_hash_of_the_one_before(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(audit, "ENTRIES_MAX", 4)
    cluster.apply(command_pb2.Command(user_data={"record_operation": {"subject": "RemoveMember 3"}}))
    for number in range(4):
        cluster.role(f"role {number}")
    entries = [audit.decode(row) for _, row in cluster.state.scan(*keys.AUDIT)]
    assert len(entries) == 4
    assert entries[0].subject == "role 0"
    hashes = [sha256(entry.SerializeToString(deterministic=True)).digest() for entry in entries]
    assert [entry.previous_sha256 for entry in entries[1:]] == hashes[:-1]
    assert len(entries[0].previous_sha256) == 32, "that of one which is gone"
    assert entries[0].action == admin_pb2.AuditEntry.ACTION_UPDATE_ROLE
