"""Validates a Txn request, and converts it to a log command.

A put, delete or range delete has the same rules inside a transaction, so `kv_requests` validates those. An
error names the field by its full path, such as `success[2].put.key`.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from kvraft.api.errors import RequestError
from kvraft.api.limits import PAGE_SIZE_MAX, TXN_DEPTH_MAX, TXN_OPERATIONS_MAX
from kvraft.api.operations import operations
from kvraft.internal.v1 import command_pb2
from kvraft.rpc.admission import policy
from kvraft.rpc.admission.calls import CALL
from kvraft.rpc.core import rules
from kvraft.rpc.core.rules import Write, invalid, within
from kvraft.rpc.kv import kv_requests
from kvraft.v1 import kv_pb2

_WRITES: dict[str, Callable[[Any], Write]] = {
    "put": kv_requests.put_command,
    "delete": kv_requests.delete_command,
    "delete_range": kv_requests.delete_range_command,
}

_RELATIONS = frozenset(kv_pb2.Compare.Relation.values())
_OF_EXISTENCE = (kv_pb2.Compare.RELATION_EQUAL, kv_pb2.Compare.RELATION_NOT_EQUAL)


def txn_command(request: kv_pb2.TxnRequest) -> Write:
    """Returns the command of Txn. Raises RequestError."""
    command = command_pb2.Command()
    conversion = _Conversion(kv_requests.check_owner(request))
    conversion.transaction(request, command.txn, depth=1)
    command.txn.audit = request.audit
    if request.HasField("owner") and not conversion.is_authorized:
        raise invalid("owner", "needs a comparison or an operation on a key")
    encoded = kv_requests.complete_command(command.SerializeToString(), request)
    if not conversion.writes:
        # A read-only transaction is safe to repeat, so its result, which may be large, is not stored for
        # deduplication.
        encoded = encoded.removesuffix(rules.encoded_request_id(request))
    return Write(encoded, conversion.grows_state)


class _Conversion:
    """Validates and converts one transaction, and counts the operations of all its nested ones."""

    __slots__ = ("_operations", "_owner_id", "grows_state", "is_authorized", "writes")

    def __init__(self, owner_id: str) -> None:
        self._owner_id = owner_id
        self.is_authorized = False
        """Whether any part has been checked against the caller's permissions."""
        self.grows_state = False
        """Whether any branch can grow the state."""
        self.writes = False
        """Whether any branch can change the state."""
        self._operations = 0

    def transaction(self, request: kv_pb2.TxnRequest, txn: command_pb2.TxnCommand, *, depth: int) -> None:
        """Converts the comparisons and both branches. Both are admitted, because either may be executed."""
        txn.SetInParent()
        for position, compare in enumerate(request.compares):
            try:
                self._count()
                policy.admit_part(compare)
                _fill_compare(compare, txn.compares.add())
                if self._owner_id:
                    self._check_owned_compare(compare)
            except RequestError as error:
                raise within(f"compares[{position}]", error) from None
        for name, branch, added in (
            ("success", request.success, txn.success),
            ("failure", request.failure, txn.failure),
        ):
            for position, operation in enumerate(branch):
                try:
                    self._operation(operation, added.add(), depth)
                except RequestError as error:
                    raise within(f"{name}[{position}]", error) from None

    def _check_owned_compare(self, compare: kv_pb2.Compare) -> None:
        """Authorizes and validates a comparison as a read of the owner's keys."""
        read: kv_pb2.GetRequest | kv_pb2.RangeRequest
        if compare.HasField("key"):
            read = kv_pb2.GetRequest(key=compare.key, owner=self._owner_id)
        else:
            read = kv_pb2.RangeRequest(range=compare.range, owner=self._owner_id)
        policy.authorize(operations()[type(read)], read, CALL.get())
        kv_requests.check_owner(read)
        self.is_authorized = True

    def _inherit_owner(self, request: Any) -> None:
        """Gives an operation the owner of its transaction, so that it is checked like a request with one."""
        if request.HasField("owner") and (not self._owner_id or request.owner != self._owner_id):
            raise invalid("owner", "differs from that of the transaction, which covers one owner")
        if self._owner_id:
            request.owner = self._owner_id

    def _count(self) -> None:
        self._operations += 1
        if self._operations > TXN_OPERATIONS_MAX:
            raise invalid(
                "", f"exceeds the limit of {TXN_OPERATIONS_MAX} comparisons and operations per transaction"
            )

    def _operation(
        self, operation: kv_pb2.TxnOperation, added: command_pb2.TxnCommand.Operation, depth: int
    ) -> None:
        """Admits, validates and converts one operation of a branch."""
        self._count()
        kind = operation.WhichOneof("operation")
        if kind is None:
            raise invalid("", "is empty; set one of its fields")
        request = getattr(operation, kind)
        try:
            self._inherit_owner(request)
            policy.admit_part(request)
            self.is_authorized |= kind != "txn"
            match kind:
                case "get":
                    _fill_get(operation.get, added.get)
                case "range":
                    _fill_range(operation.range, added.range)
                case "txn":
                    _refuse_request_id(operation.txn)
                    if depth == TXN_DEPTH_MAX:
                        raise invalid(
                            "", f"exceeds the maximum nesting depth of {TXN_DEPTH_MAX} transactions"
                        )
                    self.transaction(operation.txn, added.txn, depth=depth + 1)
                case _:
                    _refuse_request_id(request)
                    write = _WRITES[kind](request)
                    command = command_pb2.Command.FromString(write.command)
                    command = command.of_owner.command if self._owner_id else command
                    getattr(added, kind).CopyFrom(getattr(command, kind))
                    self.writes = True
                    self.grows_state |= write.grows_state
        except RequestError as error:
            raise within(kind, error) from None


def _fill_compare(compare: kv_pb2.Compare, added: command_pb2.TxnCommand.Compare) -> None:
    """Validates a comparison and fills in its command. An unspecified relation means EQUAL."""
    target, operand = compare.WhichOneof("target"), compare.WhichOneof("operand")
    if target is None:
        raise invalid("target", "is not set; set either `key` or `range`")
    if operand is None:
        raise invalid("operand", "is not set; set the field to compare, such as `version`")
    if compare.relation not in _RELATIONS:
        raise invalid("relation", f"has unknown value {compare.relation}")
    relation = compare.relation or kv_pb2.Compare.RELATION_EQUAL
    if operand == "exists":
        if target == "range":
            raise invalid("exists", "requires `key` and cannot be used with `range`")
        if relation not in _OF_EXISTENCE:
            raise invalid("relation", "must be EQUAL or NOT_EQUAL when comparing `exists`")
    if operand == "value":
        kv_requests.check_value("value", compare.value)
    if target == "key":
        kv_requests.check_key("key", compare.key)
        added.start = compare.key
    else:
        added.start, added.end = kv_requests.check_range(compare.range)
        added.is_range = True
    added.relation = relation
    setattr(added, operand, getattr(compare, operand))


def _fill_get(request: kv_pb2.GetRequest, added: command_pb2.TxnCommand.Get) -> None:
    _refuse_consistency(request)
    kv_requests.check_key("key", request.key)
    kv_requests.check_owner(request)
    added.key = request.key


def _fill_range(request: kv_pb2.RangeRequest, added: command_pb2.TxnCommand.Range) -> None:
    _refuse_consistency(request)
    if request.page_token:
        raise invalid("page_token", "must not be set inside a transaction")
    added.start, added.end = kv_requests.check_range(request.range)
    kv_requests.check_owner(request)
    limit = rules.check_page_size(request.page_size)
    # A count returns no rows, so by default it may scan as many as the largest page.
    added.limit = PAGE_SIZE_MAX if request.count_only and not request.page_size else limit
    added.reverse = request.reverse
    added.keys_only = request.keys_only
    added.count_only = request.count_only


def _refuse_request_id(
    request: kv_pb2.PutRequest | kv_pb2.DeleteRequest | kv_pb2.DeleteRangeRequest | kv_pb2.TxnRequest,
) -> None:
    if request.HasField("request_id"):
        raise invalid("request_id", "may be set only on the outermost transaction")


def _refuse_consistency(request: kv_pb2.GetRequest | kv_pb2.RangeRequest) -> None:
    for field in ("consistency", "min_revision"):
        if getattr(request, field):
            raise invalid(field, "must not be set inside a transaction, which always reads the latest state")
