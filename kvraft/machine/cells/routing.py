"""The shard that a command belongs to, and whether this cell may apply it."""

from __future__ import annotations

from operator import attrgetter
from typing import Any

from kvraft.api.operations import carried, operations
from kvraft.api.reasons import Reason
from kvraft.internal.v1 import command_pb2
from kvraft.machine.results import Failed
from kvraft.machine.shards import FEED, FROZEN, HOME, SERVED, of_owner
from kvraft.v1 import operation_pb2, user_data_pb2

MOVED, MOVING = Failed(Reason.SHARD_MOVED), Failed(Reason.SHARD_MOVING)
"""Neither is final: the node that accepted the command sends it again, to the shard's owner."""

_OPERATIONS = {
    kind: operations()[request] for kind, request in carried(user_data_pb2.UserDataCommand).items()
}
_OWNERS = {kind: [attrgetter(path) for path in operation.owners] for kind, operation in _OPERATIONS.items()}
_OF_RESOURCES = {
    operation_pb2.RESOURCE_AUTH: HOME,
    operation_pb2.RESOURCE_PUSH_FEED: FEED,
    operation_pb2.RESOURCE_CHANGE_FEED: FEED,
}
_OF_CELL_0 = (
    "bind_media_store",
    "update_lifetime_policy",
    "update_quotas",
    "update_subscription",
    "delete_subscription",
)
_OF_EVERY_CELL = ("expire", "cell", "list", None)


def owner_of(command: user_data_pb2.UserDataCommand) -> str:
    """Returns the user or group that a command belongs to, or an empty string."""
    kind = command.WhichOneof("command")
    if kind is not None:
        request: Any = getattr(command, kind)
        for read in _OWNERS[kind]:
            if owner_id := read(request):
                return str(owner_id)
    return ""


def shard_of_command(command: command_pb2.Command) -> int | None:
    """Returns the shard of a command, HOME, FEED, or None if any cell applies it."""
    kind = command.WhichOneof("command")
    if kind == "of_owner":
        return of_owner(command.of_owner.owner_id)
    if kind != "user_data":
        return None if kind in _OF_EVERY_CELL else HOME
    if owner_id := owner_of(command.user_data):
        return of_owner(owner_id)
    if command.user_data.WhichOneof("command") in _OF_CELL_0:
        return HOME
    operation = _OPERATIONS.get(command.user_data.WhichOneof("command") or "")
    return None if operation is None else _OF_RESOURCES.get(operation.resource)


def refusal(table: bytes, shard: int, has_request_id: bool) -> Failed | None:
    """Returns why this cell does not apply a command of a shard.

    A result under a client's request ID would stay behind when the shard moves. Such a command is refused
    even by the owner, and is retried with a `shard_key`."""
    if has_request_id and shard != HOME:
        return MOVED
    status = table[shard]
    return None if status in SERVED else MOVING if status == FROZEN else MOVED
