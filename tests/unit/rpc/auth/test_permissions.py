"""What is granted is let in, and nothing else, by the table of operations."""

from __future__ import annotations

import pytest
from google.protobuf.message import Message

from kvraft.api.errors import RequestError
from kvraft.api.operations import operations
from kvraft.api.reasons import Reason
from kvraft.machine.users.auth.rbac import BUILT_IN
from kvraft.rpc.auth.permissions import Rights
from kvraft.v1 import (
    admin_pb2,
    auth_pb2,
    backup_pb2,
    client_pb2,
    cluster_pb2,
    group_pb2,
    history_pb2,
    kv_pb2,
    lease_pb2,
    message_pb2,
    operation_pb2,
    pipeline_pb2,
    prekey_pb2,
    session_pb2,
)

READ, WRITE, ADMIN = operation_pb2.ACCESS_READ, operation_pb2.ACCESS_WRITE, operation_pb2.ACCESS_ADMIN
Range = kv_pb2.KeyRange


def keys(access: operation_pb2.Access, **key_range: bytes) -> auth_pb2.Grant:
    return auth_pb2.Grant(access=access, keys=Range(**key_range))


def users(access: operation_pb2.Access, prefix: str = "") -> auth_pb2.Grant:
    return auth_pb2.Grant(access=access, users=prefix)


def may(request: Message, *grants: auth_pb2.Grant) -> bool:
    try:
        Rights("chat", (), grants).check(operations()[type(request)], request)
    except RequestError as error:
        return error.reason is not Reason.FORBIDDEN
    return True


@pytest.mark.parametrize(
    ("request_", "is_let_in"),
    [
        (kv_pb2.PutRequest(key=b"b/"), True),
        (kv_pb2.PutRequest(key=b"b"), False),
        (kv_pb2.PutRequest(key=b"b0"), False),
        (kv_pb2.GetRequest(key=b"b/1"), True),
        (kv_pb2.GetRequest(key=b"r"), True),
        (kv_pb2.PutRequest(key=b"r"), False),
        (kv_pb2.RangeRequest(range=Range(prefix=b"b/1")), True),
        (kv_pb2.RangeRequest(range=Range(start=b"b/", end=b"b0")), True),
        (kv_pb2.RangeRequest(range=Range(start=b"b/", end=b"b0\0")), False),
        (kv_pb2.RangeRequest(range=Range(start=b"b/")), False),
        (kv_pb2.RangeRequest(range=Range(start=b"r")), True),
        (kv_pb2.RangeRequest(), False),
        (kv_pb2.DeleteRangeRequest(range=Range()), False),
        (kv_pb2.WatchCreate(range=Range(start=b"b/1")), False),
        (kv_pb2.Compare(key=b"a"), False),
        (kv_pb2.Compare(range=Range(prefix=b"b/")), True),
        (pipeline_pb2.ReadBatch(keys=[b"b/1", b"b/2"]), True),
        (pipeline_pb2.ReadBatch(keys=[b"b/1", b"a"]), False),
        (message_pb2.PullMessagesRequest(user_id="bob"), False),
        (cluster_pb2.RemoveMemberRequest(member_id=1), False),
        (client_pb2.RegisterClientRequest(), True),
    ],
)
def test_key_requests_are_checked_against_range_grants(request_: Message, is_let_in: bool) -> None:
    assert may(request_, keys(WRITE, prefix=b"b/"), keys(READ, start=b"r")) is is_let_in


def test_adjacent_grants_cover_a_range_together() -> None:
    request = kv_pb2.RangeRequest(range=Range(start=b"a", end=b"z"))
    parts = [keys(READ, start=b"m", end=b"z"), keys(WRITE, start=b"a", end=b"m")]
    assert may(request, *parts)
    assert not may(kv_pb2.DeleteRangeRequest(range=request.range), *parts)
    assert not may(request, keys(READ, start=b"n", end=b"z"), keys(WRITE, start=b"a", end=b"m"))


@pytest.mark.parametrize("kind", ["put", "delete"])
def test_every_operation_of_a_batch_is_authorized(kind: str) -> None:
    def batch(*names: bytes) -> kv_pb2.BatchWriteRequest:
        return kv_pb2.BatchWriteRequest(operations=[{kind: {"key": name}} for name in names])

    rights = Rights("chat", (), [keys(WRITE, prefix=b"b/")])
    row = operations()[kv_pb2.PutOperation if kind == "put" else kv_pb2.DeleteOperation]
    rights.check(row, batch(b"b/1", b"b/2"))
    with pytest.raises(RequestError):
        rights.check(row, batch(b"b/1", b"a"))
    writes = pipeline_pb2.WriteBatch(commands=[{"put": {"key": b"b/1"}}, {"put": {"key": b"a"}}])
    with pytest.raises(RequestError):
        rights.check(operations()[kv_pb2.PutRequest], writes)


def sent(sender: str, to: str) -> message_pb2.SendMessageRequest:
    return message_pb2.SendMessageRequest(message=message_pb2.Message(sender_id=sender, user_id=to))


@pytest.mark.parametrize("other_id", ["acme/other", "other"])
def test_a_role_needs_access_to_every_party(other_id: str) -> None:
    scoped = sent("acme/ann", "acme/bob")
    scoped.message.scope_group_id = other_id
    kinds = (
        prekey_pb2.GetDeviceDirectoryRequest,
        history_pb2.SetReactionRequest,
        history_pb2.ListReactionsRequest,
    )
    requests = [
        kind(user_id="acme/ann", **{name: other_id}) for kind in kinds for name in ("peer_id", "group_id")
    ]
    assert {may(each, users(WRITE, "acme/")) for each in (scoped, *requests)} == {other_id == "acme/other"}


def configured(peer_id: str, **fields: dict) -> message_pb2.UpdateConversationSettingsRequest:
    return message_pb2.UpdateConversationSettingsRequest(user_id="acme/ann", peer_id=peer_id, **fields)


@pytest.mark.parametrize(
    ("request_", "is_let_in"),
    [
        (sent("acme/ann", "acme/bob"), True),
        (sent("acme/ann", "bob"), False),
        (sent("ann", "acme/bob"), False),
        (configured("acme/bob", settings={"disappear_after": {"seconds": 1}}), True),
        (configured("bob", settings={"disappear_after": {"seconds": 1}}), False),
        (configured("bob", update_mask={"paths": ["disappear_after"]}), False),
        (configured("bob", settings={"mute_until": {"seconds": 1}}), True),
        (group_pb2.DeleteGroupRequest(group_id="acme/1", actor_id="acme/ann"), True),
        (group_pb2.DeleteGroupRequest(group_id="acme/1", actor_id="ann"), False),
        (group_pb2.DeleteGroupRequest(group_id="1"), False),
        (group_pb2.CreateGroupRequest(), False),
        (group_pb2.UpdateGroupRequest(actor_id="acme/ann"), False),
        (session_pb2.GetPresenceRequest(user_ids=["acme/ann"], viewer_id="acme/bob"), True),
        (session_pb2.GetPresenceRequest(user_ids=["acme/ann", "bob"], viewer_id="acme/bob"), False),
        (message_pb2.ListQueuesRequest(), False),
        (admin_pb2.ExportUserRequest(user_id="acme/ann"), False),
        (lease_pb2.GrantLeaseRequest(), True),
        (kv_pb2.GetRequest(key=b"acme/"), False),
    ],
)
def test_user_and_group_requests_are_checked_against_prefix_grants(
    request_: Message, is_let_in: bool
) -> None:
    assert may(request_, users(WRITE, "acme/")) is is_let_in
    assert may(request_, users(ADMIN), keys(READ))


def test_read_only_role_cannot_write() -> None:
    everything = [keys(READ), users(READ), auth_pb2.Grant(access=READ, resource="RESOURCE_CLUSTER")]
    for request, operation in operations().items():
        if operation.access in (WRITE, ADMIN) and operation.resource != operation_pb2.RESOURCE_STREAM:
            assert not may(request(), *everything), operation.name


def test_the_admin_may_do_everything_that_clients_may() -> None:
    rights = Rights("root", ("admin",), BUILT_IN["admin"].grants)
    for request, operation in operations().items():
        if operation.access != operation_pb2.ACCESS_NODE:
            rights.check(operation, request())


def test_the_operator_sees_no_data() -> None:
    grants = BUILT_IN["operator"].grants
    assert may(cluster_pb2.AddMemberRequest(), *grants)
    assert not may(backup_pb2.BackupRequest(), *grants)
    for request, operation in operations().items():
        if operation.owners and not operation.owners[0].startswith(("lease_id", "client_id")):
            assert not may(request(), *grants), operation.name


def test_a_reader_who_registers_a_client_is_told_that_they_cannot_write() -> None:
    request = client_pb2.RegisterClientRequest()
    with pytest.raises(RequestError, match="write any keys or data of users: its roles allow no writes"):
        Rights("worker", (), [users(READ)]).check(operations()[type(request)], request)
