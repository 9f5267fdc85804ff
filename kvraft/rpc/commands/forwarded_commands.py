"""Validates the commands that another node forwards, before the leader proposes them.

Every node applies the log, so a command that cannot be applied would stop them all. A correct node forwards
only validated requests; a failure here means a faulty node or an unknown version. Only the rules on which the
state machine relies are checked again, not those about which request fields go together.
"""

from __future__ import annotations

from collections.abc import Sequence

from google.protobuf.message import DecodeError, Message

from kvraft.api.limits import (
    BATCH_COMMANDS_MAX,
    BATCH_OPERATIONS_MAX,
    BOUND_BYTES_MAX,
    DELETE_RANGE_LIMIT_MAX,
    IDEMPOTENCY_KEY_BYTES,
    KEY_BYTES_MAX,
    LEASE_TTL_MS_MAX,
    LEASE_TTL_MS_MIN,
    OWNED_KEY_BYTES_MAX,
    PAGE_SIZE_MAX,
    TXN_DEPTH_MAX,
    TXN_OPERATIONS_MAX,
    VALUE_BYTES_MAX,
)
from kvraft.api.shards import SHARDS
from kvraft.internal.v1 import cell_pb2, command_pb2
from kvraft.machine import plain
from kvraft.machine.users.core import owned_keys
from kvraft.node.lease_batches import CANDIDATES_MAX
from kvraft.node.writes.proposals import size_refusal
from kvraft.raft.types import Term
from kvraft.rpc.core.rules import invalid
from kvraft.rpc.kv import lease_requests, renewals
from kvraft.rpc.kv.kv_requests import check_key, check_owned_key, check_value
from kvraft.rpc.users import user_requests
from kvraft.rpc.users.messages import message_requests
from kvraft.rpc.validation.checks import check_user_id

_RELATIONS = frozenset(range(1, 5))


def check_commands(commands: Sequence[bytes], term: Term) -> None:
    """Raises RequestError unless the leader of `term` may append all of these commands."""
    for data in commands:
        if (refusal := size_refusal(data)) is not None:
            raise refusal
        scanned = plain.scan(data)
        is_plain = scanned.is_whole and 0 < len(scanned.commands) <= BATCH_COMMANDS_MAX
        if is_plain and all(map(_is_valid_plain, scanned.commands)):
            continue
        try:
            command = command_pb2.Command.FromString(data)
        except DecodeError as error:
            raise invalid("command", f"of {len(data)} bytes cannot be decoded: {error}") from None
        if command.client_id:
            _check_request_id(command)
        if (key := command.idempotency_key) and (command.client_id or len(key) not in IDEMPOTENCY_KEY_BYTES):
            raise invalid("command", f"has an invalid idempotency key of {len(key)} bytes")
        if command.HasField("renew_leases") and (command.client_id or key):
            raise invalid("renew_leases", "must not have a request ID")
        _check(command, term, is_inner=False)


def _is_valid_plain(command: plain.Plain | None) -> bool:
    """Accepts the commands that cells exchange for every message, without parsing them."""
    if type(command) is plain.Delivery:
        return command.source < SHARDS and command.destination <= SHARDS
    return type(command) is plain.Outgoing and message_requests.is_valid_plain(command)


def _check_request_id(command: command_pb2.Command) -> None:
    if not command.sequence or command.first_unacknowledged > command.sequence:
        raise invalid(
            "command",
            f"has an invalid request ID: sequence {command.sequence}, first unacknowledged "
            f"{command.first_unacknowledged}",
        )


def _check(command: command_pb2.Command, term: Term, *, is_inner: bool) -> None:
    """Validates one command by its type. `is_inner`: it is part of a list, where some types are not
    allowed."""
    kind = command.WhichOneof("command")
    match kind:
        case "put":
            _check_put(command.put)
        case "delete" | "touch" | "increment":
            check_key("key", getattr(command, kind).key)
        case "delete_range":
            _check_delete_range(command.delete_range)
        case "compare_and_set":
            check_key("key", command.compare_and_set.key)
            check_value("value", command.compare_and_set.value)
        case "batch_write":
            _check_batch(command.batch_write)
        case "txn":
            _check_txn(command.txn, depth=1, counted=0)
        case "of_owner":
            _check_of_owner(command.of_owner, term)
        case "list" if not is_inner:
            _check_list(command.list, term)
        case "grant_lease":
            _check_ttl(command.grant_lease.ttl_ms)
        case "renew_leases":
            _check_renewals(command.renew_leases.lease_ids)
        case "revoke_lease":
            lease_requests.check_lease_id("lease_id", command.revoke_lease.lease_id)
        case "user_data":
            user_requests.check_command(command.user_data)
        case "cell":
            _check_cell(command.cell)
        case "expire" if not is_inner:
            _check_expire(command.expire, term)
        case "register_client" | "unregister_client" | "compact_revision" if not is_inner:
            pass
        case _:
            raise invalid("command", f"has type {kind}, which cannot be forwarded to this leader")


def _check_of_owner(command: command_pb2.OwnerCommand, term: Term) -> None:
    """Validates a command for an owner's keys, which must fit the storage with the owner's prefix."""
    check_user_id("owner", command.owner_id)
    if (kind := command.command.WhichOneof("command")) not in owned_keys.COMMANDS:
        raise invalid("of_owner", f"has type {kind}, which cannot have an owner")
    _check(command.command, term, is_inner=True)
    _check_owned_keys(command.command)


def _check_owned_keys(message: Message) -> None:
    """Checks the keys and bounds in all parts of a command."""
    for field, value in message.ListFields():
        for each in value if field.is_repeated else (value,):
            if field.name in ("key", "keys"):
                check_owned_key(field.name, each)
            elif field.name in ("start", "end"):
                check_owned_key(field.name, each, OWNED_KEY_BYTES_MAX + 1)
            elif field.message_type is not None:
                _check_owned_keys(each)


def _check_put(put: command_pb2.PutCommand) -> None:
    """Validates a put. The conditions are inline to save two calls for each valid one."""
    key, value = put.key, put.value
    if not 0 < len(key) <= KEY_BYTES_MAX:
        check_key("key", key)
    if len(value) > VALUE_BYTES_MAX:
        check_value("value", value)


def _check_renewals(lease_ids: Sequence[int]) -> None:
    if len(lease_ids) > renewals.LEASES_MAX:
        raise invalid("lease_ids", f"has {len(lease_ids):,} entries, which is out of range")
    lease_requests.check_renewals(lease_ids)


def _check_bounds(start: bytes, end: bytes) -> None:
    if len(start) > BOUND_BYTES_MAX or len(end) > BOUND_BYTES_MAX or (end and start >= end):
        raise invalid(
            "range", f"is empty or has an oversized bound (start: {len(start)} bytes, end: {len(end)} bytes)"
        )


def _check_delete_range(delete: command_pb2.DeleteRangeCommand) -> None:
    _check_bounds(delete.start, delete.end)
    if not 0 < delete.limit <= DELETE_RANGE_LIMIT_MAX:
        raise invalid("limit", f"is {delete.limit}, which is out of range")


def _check_batch(batch: command_pb2.BatchWriteCommand) -> None:
    """Validates a batch write, whose parallel arrays the state machine indexes without further checks."""
    count = len(batch.keys)
    deletes = list(batch.deletes)
    if not 0 < count <= BATCH_OPERATIONS_MAX or len(batch.values) != count:
        raise invalid("batch_write", f"has {count} keys and {len(batch.values)} values")
    if deletes != sorted(set(deletes)) or (deletes and deletes[-1] >= count):
        raise invalid("batch_write.deletes", "must be operation indexes in ascending order")
    for name, column in (("lease_ids", batch.lease_ids), ("ttls_ms", batch.ttls_ms)):
        if column and len(column) != count:
            raise invalid(f"batch_write.{name}", f"has {len(column)} entries for {count} operations")
    for key, value in zip(batch.keys, batch.values, strict=True):
        check_key("batch_write.keys", key)
        check_value("value", value)


def _check_list(commands: command_pb2.CommandList, term: Term) -> None:
    if not 0 < len(commands.commands) <= BATCH_COMMANDS_MAX:
        raise invalid("list", f"has {len(commands.commands)} commands, which is out of range")
    for each in commands.commands:
        if each.client_id:
            raise invalid("list", "contains a command with its own request ID")
        if each.WhichOneof("command") == "put":  # the most frequent type skips the dispatch
            _check_put(each.put)
        else:
            _check(each, term, is_inner=True)


def _check_txn(txn: command_pb2.TxnCommand, *, depth: int, counted: int) -> int:
    """Validates a transaction. `counted` is the number of comparisons and operations so far, including those
    of enclosing transactions; returns the new total."""
    counted += len(txn.compares) + len(txn.success) + len(txn.failure)
    if depth > TXN_DEPTH_MAX or counted > TXN_OPERATIONS_MAX:
        raise invalid(
            "txn", f"is too large or too deep: {counted} comparisons and operations at depth {depth}"
        )
    _check_compares(txn.compares)
    for branch in (txn.success, txn.failure):
        for operation in branch:
            counted = _check_operation(operation, depth, counted)
    return counted


def _check_compares(compares: Sequence[command_pb2.TxnCommand.Compare]) -> None:
    """A batch can have 128,000, so this reads each field at most once and avoids calls."""
    for compare in compares[:]:
        operand, is_range = compare.WhichOneof("operand"), compare.is_range
        if operand is None or compare.relation not in _RELATIONS or (is_range and operand == "exists"):
            raise invalid(
                "txn.compares", f"has an invalid comparison: relation {compare.relation}, operand {operand}"
            )
        if is_range:
            _check_bounds(compare.start, compare.end)
        elif not 0 < len(compare.start) <= KEY_BYTES_MAX:
            check_key("txn.compares.start", compare.start)
        if operand == "value":
            check_value("value", compare.value)


def _check_operation(operation: command_pb2.TxnCommand.Operation, depth: int, counted: int) -> int:
    """Validates one operation of a transaction. Returns `counted`, increased by a nested transaction."""
    match operation.WhichOneof("operation"):
        case "put":
            _check_put(operation.put)
        case "delete":
            check_key("key", operation.delete.key)
        case "delete_range":
            _check_delete_range(operation.delete_range)
        case "get":
            check_key("key", operation.get.key)
        case "range":
            _check_bounds(operation.range.start, operation.range.end)
            if not 0 < operation.range.limit <= PAGE_SIZE_MAX:
                raise invalid("txn", f"has a range read with invalid limit {operation.range.limit}")
        case "txn":
            return _check_txn(operation.txn, depth=depth + 1, counted=counted)
        case kind:
            raise invalid("txn", f"contains an operation of unsupported type {kind}")
    return counted


def _check_cell(command: cell_pb2.CellCommand) -> None:
    move, entries = command.shard.move, (command.deliver, command.confirm)
    is_valid = (
        command.WhichOneof("command") is not None
        and move.first_shard + move.shard_count <= SHARDS
        and all(entry.source < SHARDS and entry.destination <= SHARDS for entry in entries)
        and (not command.HasField("deliver") or command.deliver.effect.WhichOneof("effect") is not None)
    )
    if not is_valid:
        raise invalid("cell", "is empty, or names a shard that does not exist")


def _check_ttl(ttl_ms: int) -> None:
    if not LEASE_TTL_MS_MIN <= ttl_ms <= LEASE_TTL_MS_MAX:
        raise invalid("ttl_ms", f"is {ttl_ms:,}, which is out of range")


def _check_expire(expire: command_pb2.ExpireCommand, term: Term) -> None:
    """Accepts an expiry only from a deposed leader, where it has no effect. In the current term, only this
    leader decides what expires."""
    candidates = (expire.lease_ids, expire.gateway_lease_ids, expire.client_ids)
    if expire.term >= term or max(map(len, candidates)) > CANDIDATES_MAX:
        raise invalid(
            "expire", f"must be from a term before {term} (found {expire.term}) and within the size limit"
        )
