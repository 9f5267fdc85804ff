"""The check of size, counts and nesting, for every request of the protos."""

from __future__ import annotations

import random
from typing import Any

import pytest
from google.protobuf import message_factory
from google.protobuf.message import DecodeError

from kvraft.api import limits, request_limits
from kvraft.api.errors import RequestError
from kvraft.api.operations import rpcs
from kvraft.api.reasons import Reason
from kvraft.api.request_limits import check, items_max, parser, values_max_of
from kvraft.v1 import auth_pb2, device_pb2, gateway_pb2, group_pb2, kv_pb2, message_pb2, prekey_pb2
from kvraft.v1.pipeline_pb2 import BatchCallRequest, PipelineRequest, ReadBatch, WriteBatch
from tests.support.large_requests import UNKNOWN_FIELD, delimited, lists_of

REQUESTS = {method.name: message_factory.GetMessageClass(method.input_type) for method in rpcs().values()}
WITH_LISTS = [name for name, kind in REQUESTS.items() if any(lists_of(kind.DESCRIPTOR))]


@pytest.fixture
def visited(monkeypatch: pytest.MonkeyPatch) -> list[int]:
    """The positions of the fields that the check reads."""
    positions: list[int] = []
    skip_field = request_limits._Scan.skip_field

    def counting(scan: Any, at: int, end: int) -> int:
        positions.append(at)
        return skip_field(scan, at, end)

    monkeypatch.setattr(request_limits._Scan, "skip_field", counting)
    return positions


def refusal(kind: Any, data: bytes) -> RequestError:
    with pytest.raises(RequestError) as raised:
        parser(kind)(data)
    assert (raised.value.reason, raised.value.applied) == (Reason.INVALID_ARGUMENT, "no")
    return raised.value


def test_every_list_of_a_request_has_a_limit() -> None:
    fields = {each.path[-1] for kind in REQUESTS.values() for each in lists_of(kind.DESCRIPTOR)}
    assert [field.full_name for field in fields if not items_max(field)] == [], "set (max_items)"


@pytest.mark.parametrize("method", WITH_LISTS)
def test_a_list_is_counted_only_up_to_its_limit(method: str, visited: list[int]) -> None:
    rng = random.Random(method)
    for whole in lists_of(REQUESTS[method].DESCRIPTOR):
        each = whole.part or whole
        kind, is_packed = message_factory.GetMessageClass(each.path[0].containing_type), rng.random() < 0.5
        parser(kind)(each.request(each.limit, is_packed=is_packed))
        for count in (each.limit + 1, rng.randrange(100_000, 1_000_000)):
            visited.clear()
            error = refusal(kind, each.request(count, is_packed=is_packed))
            assert error.field == each.name
            assert str(error) == f"{each.name} has too many entries; at most {each.limit:,} are allowed"
            assert len(visited) <= len(each.path) + each.limit


@pytest.mark.parametrize("method", REQUESTS)
def test_a_request_is_limited_in_size(method: str) -> None:
    data = delimited(2_047, bytes(limits.REQUEST_BYTES_MAX - 6))
    assert parser(REQUESTS[method])(data).ByteSize() == limits.REQUEST_BYTES_MAX
    assert "at most 4,194,304 are allowed" in str(refusal(REQUESTS[method], data + UNKNOWN_FIELD))


@pytest.mark.parametrize("method", REQUESTS)
def test_values_are_counted_only_up_to_the_total(method: str, visited: list[int]) -> None:
    """With a small total, because the real one takes the interpreted module too long for every method."""
    with pytest.raises(RequestError, match="the request exceeds the limit of 100 fields and list entries"):
        request_limits.check_encoded(REQUESTS[method].DESCRIPTOR, UNKNOWN_FIELD * 1_000_000, 100)
    assert len(visited) == 101


@pytest.mark.parametrize(
    ("value", "field"),
    [(UNKNOWN_FIELD, None), (delimited(1, b"k"), None), (kv_pb2.PutRequest(request_id={}), "request_id")],
    ids=["unknown", "singular", "singular message"],
)
def test_a_field_that_is_no_list_cannot_be_repeated_without_end(value: Any, field: str | None) -> None:
    encoded = value if isinstance(value, bytes) else value.SerializeToString()
    parser(kv_pb2.PutRequest)(encoded * limits.REQUEST_VALUES_MAX)
    error = refusal(kv_pb2.PutRequest, encoded * (limits.REQUEST_VALUES_MAX + 1))
    assert error.field == field
    assert "limit of 16,384 fields and list entries" in str(error)


def test_a_long_list_within_a_pipeline_command_is_not_parsed(visited: list[int]) -> None:
    for each in lists_of(PipelineRequest.DESCRIPTOR):
        visited.clear()
        assert refusal(PipelineRequest, each.request(100_000)).field == each.name
        assert len(visited) <= len(each.path) + each.limit


def test_nested_lists_are_limited_in_total() -> None:
    command = {"user_data": {"acknowledge_messages": {"seqs": [1] * 1_000}}}
    parser(PipelineRequest)(PipelineRequest(writes={"commands": [command] * 500}).SerializeToString())
    data = PipelineRequest(writes={"commands": [command] * 1_000}).SerializeToString()
    error = refusal(PipelineRequest, data)
    assert error.field == "writes.commands[522].user_data.acknowledge_messages.seqs"
    assert "limit of 524,288 fields and list entries" in str(error)


def test_a_pipeline_batch_of_a_client_library_cannot_exceed_the_total() -> None:
    """It has at most 1 MiB, and a field takes 2 bytes."""
    assert values_max_of(PipelineRequest.DESCRIPTOR) >= (1 << 20) // 2


def test_the_occurrences_of_a_message_share_its_limits() -> None:
    half = PipelineRequest(reads={"keys": [b"k"] * 501}).SerializeToString()
    assert len(PipelineRequest.FromString(half * 2).reads.keys) == 1_002
    assert refusal(PipelineRequest, half * 2).field == "reads.keys"


def test_packed_and_single_entries_share_a_limit() -> None:
    packed = message_pb2.RedriveDeadLettersRequest(seqs=[1 << 40] * 1_000).SerializeToString()
    parser(message_pb2.RedriveDeadLettersRequest)(packed)
    assert refusal(message_pb2.RedriveDeadLettersRequest, packed + b"\x18\x01").field == "seqs"


def test_nesting_is_limited() -> None:
    def nested(levels: int) -> bytes:
        request = txn = kv_pb2.TxnRequest()
        for _ in range(levels):
            txn = txn.success.add().txn
        txn.SetInParent()
        return request.SerializeToString()

    parser(kv_pb2.TxnRequest)(nested(15))
    assert str(refusal(kv_pb2.TxnRequest, nested(16))).endswith("at most 32 levels are allowed")


def test_an_oversized_request_names_its_largest_field() -> None:
    put = {"put": {"key": b"k", "value": bytes(limits.VALUE_BYTES_MAX)}}
    batch = PipelineRequest(writes={"commands": [put] * 4}, trace_parents=["a"])
    assert refusal(PipelineRequest, batch.SerializeToString()).field == "writes.commands"


def test_a_parsed_message_has_the_same_limits() -> None:
    check(prekey_pb2.TakePrekeysRequest(device_ids=["phone"] * 6))
    with pytest.raises(RequestError, match="device_ids has too many entries; at most 6 are allowed"):
        check(prekey_pb2.TakePrekeysRequest(device_ids=["phone"] * 7))


def test_the_check_agrees_with_protobuf_on_damaged_requests() -> None:
    rng = random.Random(1)
    operations: Any = [
        {"put": {"key": b"k" * 200, "lease_id": 1 << 63}},
        {"txn": {"compares": [{"version": 300}]}},
    ]
    original = kv_pb2.TxnRequest(success=operations, request_id={"client_id": 9}).SerializeToString()
    original = original.replace(b"k" * 200, b"\x08\x01" * 100)
    for _ in range(5_000):
        data = bytearray(original[: rng.choice((None, rng.randrange(len(original))))] or b"\0")
        data[rng.choice((rng.randrange(12), -rng.randrange(30))) % len(data)] = rng.randrange(256)
        try:
            expected = kv_pb2.TxnRequest.FromString(bytes(data))
        except DecodeError:
            assert "cannot decode" in str(refusal(kv_pb2.TxnRequest, bytes(data)))
        else:
            assert parser(kv_pb2.TxnRequest)(bytes(data)) == expected


@pytest.mark.parametrize(
    ("kind", "field", "constant"),
    [
        (auth_pb2.AuthRole, "grants", limits.GRANTS_MAX),
        (auth_pb2.Principal, "roles", limits.PRINCIPAL_ROLES_MAX),
        (auth_pb2.Issuer, "additional_audiences", limits.ISSUER_AUDIENCES_MAX - 1),
        (auth_pb2.Issuer, "required_claims", limits.REQUIRED_CLAIMS_MAX),
        (BatchCallRequest, "calls", limits.BATCH_CALL_MAX),
        (ReadBatch, "keys", limits.BATCH_KEYS_MAX),
        (WriteBatch, "commands", limits.BATCH_COMMANDS_MAX),
        (device_pb2.ConnectDeviceRequest, "calls", limits.FRAME_CALLS_MAX),
        (gateway_pb2.MultiplexRequest, "commands", limits.MULTIPLEX_COMMANDS_MAX),
        (group_pb2.CreateGroupRequest, "member_ids", limits.MEMBERS_MAX - 1),
        (group_pb2.AddGroupMembersRequest, "user_ids", limits.MEMBERS_MAX),
        (group_pb2.ImportGroupRequest, "members", limits.MEMBERS_MAX),
        (kv_pb2.BatchWriteRequest, "operations", limits.BATCH_OPERATIONS_MAX),
        (kv_pb2.TxnRequest, "success", limits.TXN_OPERATIONS_MAX),
        (message_pb2.AcknowledgeChangesRequest, "results", limits.CHANGE_EVENTS_MAX),
        (message_pb2.AcknowledgePushEntriesRequest, "results", limits.PUSH_ENTRIES_MAX),
        (message_pb2.ImportHistoryRequest, "messages", limits.IMPORT_MESSAGES_MAX),
        (message_pb2.SendMessageRequest, "device_payloads", 2 * limits.DEVICES_MAX),
        (prekey_pb2.PrekeySet, "one_time", limits.PREKEYS_MAX),
        (prekey_pb2.UploadPrekeysRequest, "sets", limits.PREKEY_ALGORITHMS_MAX),
    ],
)
def test_the_protos_agree_with_the_public_constants(kind: Any, field: str, constant: int) -> None:
    assert items_max(kind.DESCRIPTOR.fields_by_name[field]) == constant
