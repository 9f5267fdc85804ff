"""Estimates the work of a command before it is applied.

The estimate uses this node's current state, and affects only when a command is proposed, never its result. It
errs on the high side, and is capped at the work limit of a command.
"""

from __future__ import annotations

from collections.abc import Iterable

from kvraft.api.limits import LIST_WORK_MAX
from kvraft.internal.v1 import command_pb2
from kvraft.machine import plain
from kvraft.machine.users import commands
from kvraft.machine.work import COMMAND_WORK_MAX, RECIPIENT_WORK
from kvraft.storage.interfaces import StateReader

_COMPARED_RANGE = 1_000
"""The assumed work of comparing a range, whose size is unknown without a scan."""
_OF_PLAIN: dict[type, int] = {
    plain.Outgoing: RECIPIENT_WORK,
    plain.Acknowledgement: commands.fixed_work("acknowledge_messages"),
    plain.MarkRead: commands.fixed_work("mark_read"),
}


def estimate(state: StateReader, data: bytes) -> int:
    """Returns the work of an encoded `Command`."""
    # The common commands are recognized in their encoded form, which avoids parsing them.
    if (scanned := plain.scan(data)).is_whole:
        work = sum(map(_of_plain, scanned.commands))
        return min(LIST_WORK_MAX, work) if scanned.is_list else work
    command = command_pb2.Command.FromString(data)
    if command.HasField("list"):
        return min(LIST_WORK_MAX, sum(of_command(state, each) for each in command.list.commands))
    return of_command(state, command)


def _of_plain(command: plain.Plain | None) -> int:
    if type(command) is plain.Delivery:
        return RECIPIENT_WORK * len(command.effect.owner_ids) + 1
    return _OF_PLAIN.get(type(command), 1)


def of_command(state: StateReader, command: command_pb2.Command) -> int:
    """Returns the work of a command other than a list."""
    match command.WhichOneof("command"):
        case "user_data":
            return commands.work_of(state, command.user_data)
        case "of_owner":
            return of_command(state, command.of_owner.command)
        case "cell":
            return (
                RECIPIENT_WORK * len(command.cell.deliver.effect.owner_ids) + len(command.cell.shard.rows) + 1
            )
        case "delete_range":
            return min(command.delete_range.limit, COMMAND_WORK_MAX)
        case "batch_write":
            return len(command.batch_write.keys)
        case "txn":
            return min(_of_txn(command.txn), COMMAND_WORK_MAX)
        case _:
            return 1


def _of_txn(txn: command_pb2.TxnCommand) -> int:
    """Returns the work of the comparisons and of the more expensive branch, because only one branch runs."""
    compares = sum(_COMPARED_RANGE if compare.is_range else 1 for compare in txn.compares)
    return compares + max(_of_operations(txn.success), _of_operations(txn.failure))


def _of_operations(operations: Iterable[command_pb2.TxnCommand.Operation]) -> int:
    """Returns the work of a transaction's branch. A range costs its limit, which it may reach."""
    work = 0
    for operation in operations:
        match operation.WhichOneof("operation"):
            case "delete_range":
                work += operation.delete_range.limit
            case "range":
                work += operation.range.limit
            case "txn":
                work += _of_txn(operation.txn)
            case _:
                work += 1
    return work
