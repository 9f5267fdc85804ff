"""Keys with an owner at the client port: reads, refusals, permissions, and a user's export and erasure."""

from __future__ import annotations

import json
from collections import Counter
from contextvars import Context
from unittest.mock import Mock

import pytest

from kvraft.api import key_requests
from kvraft.api.errors import RequestError
from kvraft.api.operations import operations
from kvraft.internal.v1.command_pb2 import Command
from kvraft.machine import features
from kvraft.rpc.admission.calls import CALL
from kvraft.rpc.auth.permissions import Rights
from kvraft.rpc.commands.forwarded_commands import check_commands
from kvraft.rpc.core import token_clock
from kvraft.rpc.kv import owned_key_pages
from kvraft.rpc.kv.txn_requests import txn_command
from kvraft.v1 import admin_pb2, kv_pb2
from kvraft.v1.session_pb2 import RegisterDeviceRequest
from tests.unit.rpc.auth.test_permissions import READ, WRITE, keys, may, users
from tests.unit.rpc.conftest import Failed
from tests.unit.rpc.kv.test_deadlines import READS, SECOND, START_MS

LONG = b"k" * 401


def put(service, owner, key, **fields):
    service.call(service.kv.Put, kv_pb2.PutRequest(key=key, value=b"v", owner=owner, **fields))


@READS
def test_every_read_sees_its_owner_and_no_expired_key(service, read, monkeypatch):
    service.node.wall_ms = START_MS
    monkeypatch.setattr(token_clock, "wall_clock_ms", lambda: service.node.wall_ms)
    put(service, "ann", b"a", ttl=SECOND)
    put(service, "ann", b"b")
    put(service, "anna", b"b")
    assert read(service) == []
    assert read(service, owner="anna") == [b"b"]
    assert read(service, owner="ann") == [b"a", b"b"]
    service.node.wall_ms += 1_000
    assert read(service, owner="ann") == [b"b"]


@READS
def test_no_read_sees_an_owner_during_an_erasure(service, read):
    operations = [{"put": {"key": key}} for key in (*(b"%d" % each for each in range(50)), b"a", b"b")]
    service.call(service.kv.BatchWrite, kv_pb2.BatchWriteRequest(operations=operations, owner="ann"))
    service.node.machine.work_max = 50
    service.call(service.admin.EraseUser, admin_pb2.EraseUserRequest(user_id="ann"))
    assert any(key.endswith(b"ann\0b") for key in service.node.state.rows)
    service.node.state = service.node.machine.reader(service.node.state)  # as a real node's
    assert read(service, owner="ann") == []
    assert not service.call(service.kv.ListOwnedKeys, kv_pb2.ListOwnedKeysRequest()).keys


def test_a_page_token_is_valid_only_for_its_owner(service):
    for key in (b"a", b"b"):
        put(service, "ann", key)
    token = service.call(service.kv.Range, kv_pb2.RangeRequest(owner="ann", page_size=1)).next_page_token
    rest = service.call(service.kv.Range, kv_pb2.RangeRequest(owner="ann", page_token=token))
    assert [kv.key for kv in rest.kvs] == [b"b"]
    with pytest.raises(Failed, match="another query"):
        service.call(service.kv.Range, kv_pb2.RangeRequest(owner="ben", page_token=token))


@pytest.mark.parametrize("page_size", [1, 2, 3, 1_000])
def test_a_listing_has_each_key_of_its_range_once(service, page_size, monkeypatch):
    monkeypatch.setattr(owned_key_pages, "PAGE_SIZE_MAX", page_size)
    owners = ("ann", "anna", "ben")
    for owner in owners:
        service.call(service.session.RegisterDevice, RegisterDeviceRequest(user_id=owner, device_id="phone"))
        for key in (b"a", b"b/1", b"b/2", b"c"):
            put(service, owner, key)
    request, found = kv_pb2.ListOwnedKeysRequest(range={"prefix": b"b/"}), []
    while True:
        page = service.call(service.kv.ListOwnedKeys, request)
        found += [(each.owner, each.kv.key) for each in page.keys]
        request.page_token = page.next_page_token
        if not page.next_page_token:
            break
    assert sorted(found) == [(owner, key) for owner in owners for key in (b"b/1", b"b/2")]


def test_an_export_has_the_keys_of_an_id_that_is_no_user(service):
    put(service, "ann", b"session", ttl={"seconds": 3_600})
    put(service, "anna", b"other")
    pieces = service.call(service.admin.ExportUser, admin_pb2.ExportUserRequest(user_id="ann"))
    lines = [json.loads(line) for piece in pieces for line in piece.lines.splitlines()]
    (line,) = [each for each in lines if each["kind"] == "key"]
    assert (line["key"], line["value"]) == ("c2Vzc2lvbg==", "dg==")
    assert "expire_time" in line


@pytest.mark.parametrize(
    ("method", "fields", "field"),
    [
        ("Put", {"key": LONG}, "key"),
        ("Put", {"key": b"k", "lease_id": 7}, "lease_id"),
        ("Put", {"key": b"k", "owner": "a\0b"}, "owner"),
        ("Put", {"key": b"k", "owner": "a" * 65}, "owner"),
        ("DeleteRange", {"range": {}, "owner": ""}, "owner"),
        ("Get", {"key": LONG}, "key"),
        ("Increment", {"key": LONG}, "key"),
        ("Range", {"range": {"end": LONG + b"k"}}, "range.end"),
        ("CompareAndSet", {"key": b"k", "value": b"", "lease_id": 7}, "lease_id"),
        ("BatchWrite", {"operations": [{"put": {"key": b"k", "lease_id": 7}}]}, "operations[0].put.lease_id"),
        ("Txn", {}, "owner"),
        ("Txn", {"compares": [{"key": LONG, "version": 0}]}, "compares[0].key"),
        (
            "Txn",
            {"failure": [{"txn": {"success": [{"get": {"key": LONG}}]}}]},
            "failure[0].txn.success[0].get.key",
        ),
        ("Txn", {"success": [{"put": {"key": b"k", "owner": "ben"}}]}, "success[0].put.owner"),
        ("Txn", {"success": [{"get": {"key": b"k", "owner": "ben"}}], "owner": None}, "success[0].get.owner"),
    ],
)
def test_what_an_owner_cannot_have_is_refused(service, method, fields, field):
    request = getattr(kv_pb2, f"{method}Request")(**{"owner": "ann", **fields})
    with pytest.raises(Failed) as refused:
        service.call(getattr(service.kv, method), request)
    assert (refused.value.reason, refused.value.field) == ("INVALID_ARGUMENT", field)


@pytest.mark.parametrize(
    "command", [{"put": {"key": LONG}}, {"txn": {"success": [{"get": {"key": LONG}}]}}, {"grant_lease": {}}]
)
def test_a_leader_refuses_a_forwarded_command_that_it_could_not_store(command):
    with pytest.raises(RequestError):
        check_commands([Command(of_owner={"owner_id": "ann", "command": command}).SerializeToString()], 1)


@pytest.mark.parametrize("kind", sorted(key_requests.WITH_OWNER - {kv_pb2.TxnRequest}, key=str))
def test_an_owner_needs_a_grant_for_the_keys_and_one_for_the_user(kind):
    request, operation = kind(owner="ann"), operations()[kind]
    if kind is kv_pb2.BatchWriteRequest:  # its puts are admitted together
        request.operations.add(put={"key": b"k"})
        operation = operations()[kv_pb2.PutOperation]

    def is_allowed(*grants):
        try:
            Rights("chat", (), grants).check(operation, request)
        except RequestError:
            return False
        return True

    assert is_allowed(keys(WRITE), users(WRITE, "an"))
    assert is_allowed(keys(WRITE), users(READ)) == (operation.access == READ)
    assert not is_allowed(keys(WRITE))
    assert not is_allowed(users(WRITE))
    assert not is_allowed(keys(WRITE), users(WRITE, "b"))


@pytest.mark.parametrize(
    "parts",
    [
        {"compares": [{"key": b"k", "version": 0}]},
        {"compares": [{"range": {}, "version": 0}]},
        {"failure": [{"txn": {"success": [{"get": {"key": b"k"}}]}}]},
        {"success": [{"put": {"key": b"k"}}]},
    ],
)
def test_each_part_of_a_transaction_needs_a_grant_for_the_owner(parts):
    def convert(*grants):
        call = Mock(permissions=Rights("chat", (), grants), is_end_user=False, node_refusal=lambda: None)
        call.meters.operations, call.level = Counter(), lambda: features.LATEST
        context = Context()
        context.run(CALL.set, call)
        context.run(txn_command, kv_pb2.TxnRequest(owner="ann", **parts))

    convert(keys(WRITE), users(WRITE, "ann"))
    with pytest.raises(RequestError, match="data of 'ann'"):
        convert(keys(WRITE), users(WRITE, "ben"))


def test_a_listing_needs_a_grant_for_its_range():
    """Its handler checks the grant for users, which `tests/unit/cli/test_owners.py` covers."""
    assert may(kv_pb2.ListOwnedKeysRequest(), keys(READ), users(READ))
    assert not may(kv_pb2.ListOwnedKeysRequest(), keys(READ, prefix=b"a"), users(READ))


def test_the_table_has_every_request_with_an_owner():
    assert {
        kind for kind in operations() if "owner" in kind.DESCRIPTOR.fields_by_name
    } == key_requests.WITH_OWNER
    assert key_requests.LEVEL == features.OWNED_KEYS == features.EXPIRING_KEYS
