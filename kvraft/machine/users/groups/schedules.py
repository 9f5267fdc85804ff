"""Cancels the scheduled group messages of members who leave or are removed.

    04 <S> 02 <group> 00 s <user>       when the member's last scheduled message is due

The row is deleted with the membership. It spares other departures the search of every member's queues.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence

from kvraft.internal.v1 import cell_pb2
from kvraft.machine import features
from kvraft.machine.users.core import effects, group_rows, keys, policy
from kvraft.machine.users.core.effects import Effect
from kvraft.machine.users.core.space import UserSpace
from kvraft.machine.users.queues import locators, outcomes, purges, queue_removals
from kvraft.machine.users.queues.queue_rows import EntryRow
from kvraft.v1.message_pb2 import Message

TAG = b"s"
_IN_FLIGHT_MS = 600_000
"""How long after its due time another cell may still hold a message as scheduled."""


def _key(group_id: str, user_id: str) -> bytes:
    return keys.group_key(group_id) + TAG + user_id.encode()


def add(space: UserSpace, group_id: str, sender_id: str, due_ms: int) -> None:
    """Records that a member has scheduled a message."""
    if space.level >= features.MESSAGE_LIFETIME:
        previous = space.get(_key(group_id, sender_id))
        if due_ms > int.from_bytes(previous or b""):
            space.put(_key(group_id, sender_id), due_ms.to_bytes(8), previous)


def forget(space: UserSpace, group_id: str, user_id: str) -> None:
    """Deletes the row of a member, if there is one."""
    space.write(_key(group_id, user_id), None)


def senders_among(space: UserSpace, group_id: str, user_ids: Iterable[str]) -> list[str]:
    """Returns those of the members who may have a message that is not due yet."""
    rows = ((each, space.state.get(_key(group_id, each))) for each in user_ids)
    return [each for each, row in rows if row and int.from_bytes(row) + _IN_FLIGHT_MS > space.clock_ms]


def cancel(space: UserSpace, group_id: str, sender_ids: Sequence[str]) -> Iterator[int]:
    """Removes the scheduled messages of former members from the queues of the members, in steps."""
    if sender_ids and not policy.is_legacy(space):
        body = cell_pb2.Effect.Cancellation(group_id=group_id, sender_ids=sender_ids)
        route = effects.Route(space, group_id, group_rows.member_ids(space.state, group_id))
        yield from route.send(Effect(space, "cancellation", body))


@effects.handler("cancellation")
def _receive(space: UserSpace, user_ids: Sequence[str], effect: Effect) -> Iterator[int]:
    """Removes the scheduled messages of former members from these users' queues."""
    origins = sorted({locators.origin(each, effect.body.group_id) for each in effect.body.sender_ids})
    for user_id in user_ids:
        cause = cell_pb2.QueueRemovalRow(departure=effect.body)
        yield from purges.cancel_scheduled(space, user_id, cause, origins, effect.revision)
        space.looked_at += 1
        yield 0


def _match(_: UserSpace, departure: cell_pb2.Effect.Cancellation, entry: EntryRow, message: Message) -> int:
    """System messages belong to the application, and stay."""
    is_theirs = message.group_id == departure.group_id and message.sender_id in departure.sender_ids
    return entry.revision if is_theirs and not message.system else 0


queue_removals.declare("departure", _match, outcomes.CANCELED)
