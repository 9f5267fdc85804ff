"""The commands by which a cell that was restored alone rejoins its cluster (`kvraft.node.cells.rejoin`).

The cell takes part in no move while it waits, and cell 0 aborts those that had begun. The map therefore says
which shards the cell owns, whatever has moved since its older state.
"""

from __future__ import annotations

from collections.abc import Generator, Iterator
from itertools import groupby

from kvraft.api.limits import DAY_MS
from kvraft.internal.v1.cell_pb2 import EraseAgainCommand, MoveRow, RestoreRow, ResumeCommand
from kvraft.internal.v1.row_pb2 import RevocationRow
from kvraft.machine import features, shards, work
from kvraft.machine.cells import copies, directory, moves, numbering, restores
from kvraft.machine.results import Failed
from kvraft.machine.users import erasure
from kvraft.machine.users.auth import revocations
from kvraft.machine.users.changes import recording
from kvraft.machine.users.core import calendar_time, owned_keys
from kvraft.machine.users.core.rows import find_user
from kvraft.machine.users.core.space import UserSpace
from kvraft.machine.users.push import push_tokens
from kvraft.machine.users.queues import push_feed, sequences
from kvraft.storage.interfaces import StateReader
from kvraft.v1.admin_pb2 import EraseUserRequest
from kvraft.v1.cell_pb2 import MOVE_PHASE_FROZEN, Cell, ShardMap, ShardMove

WAITING = "the cell has been restored, and has not rejoined its cluster yet"
_IN_FLIGHT_MS = DAY_MS
"""How long the effects of an erasure are assumed to have waited, at most."""
_NOTE = "erased again: the cell was restored"


def record(space: UserSpace, cell: Cell) -> Generator[int, None, Failed | None]:
    """Records the new incarnation of a cell, which fences its earlier ones."""
    known = restores.incarnation_of(space.state, cell.cell_id)
    if cell.incarnation < known:
        return directory.refused(f"a later restore of cell {cell.cell_id} has replaced this one")
    space.advance_to(cell.incarnation + 1)
    if cell.incarnation > known:
        yield from _advance_frozen_shards(space, cell)
        restores.put_incarnation(space, cell.cell_id, cell.incarnation)
    if space.shards is not None and space.shards[shards.HOME] == shards.OWNED:
        _update_map(space, cell)
    return None


def _advance_frozen_shards(space: UserSpace, cell: Cell) -> Iterator[int]:
    """Advances the frozen shards that were moving to the restored cell. It may have served them for a moment,
    and the move may yet be aborted."""
    restore = RestoreRow(incarnation=cell.incarnation, restore_ms=space.clock_ms)
    for row in list(moves.scan(space.state)):
        if row.phase == MOVE_PHASE_FROZEN and row.move.destination == cell.cell_id:
            yield work.ENDLESS
            restore.state_revision = cell.incarnation
            sequences.raise_floor(space, space.revision)
            for shard in directory.shards_of(row.move):
                yield from numbering.advance_shard(space, shard, restore)


def _update_map(space: UserSpace, cell: Cell) -> None:
    """In cell 0: lists a cell's new incarnation and members, and aborts its uncommitted moves, whose progress
    it has lost."""
    shard_map = directory.read(space.state)
    listed = directory.find_cell(shard_map, cell.cell_id)
    if (
        listed is None
        or listed not in directory.live_cells(shard_map)
        or listed.incarnation >= cell.incarnation
    ):
        return
    replace_incarnation(listed, cell)
    for move in list(shard_map.moves):
        if cell.cell_id in (move.source, move.destination) and not move.committed:
            shard_map.moves.remove(move)
    _store_map(space, shard_map)


def replace_incarnation(listed: Cell, cell: Cell) -> None:
    """Gives the entry of a map the incarnation and the members of a restored cell."""
    listed.incarnation = cell.incarnation
    del listed.members[:]
    listed.members.extend(cell.members)


def _store_map(space: UserSpace, shard_map: ShardMap) -> None:
    stored = ShardMap()
    stored.CopyFrom(shard_map)
    stored.version = space.revision
    space.put(shards.MAP, stored.SerializeToString(deterministic=True), space.get(shards.MAP))


def is_erased(state: StateReader, user_id: str) -> bool:
    """Returns whether a user's rows or keys are from before an erasure of that user."""
    record = revocations.find(state, user_id)
    if not record.erase_time_ms:
        return False
    if (found := find_user(state, user_id)) is None:
        return owned_keys.predate(state, user_id, record.erase_revision)
    # A user without devices was imported, which is refused after an erasure.
    return record.erase_time_ms > min(
        (each.create_time.ToMilliseconds() for each in found[0].devices), default=0
    )


def logged_out_devices(state: StateReader, user_id: str) -> list[str]:
    """Returns a user's devices whose push tokens are from before a logout in the lost time."""
    if not revocations.revision_of(state, user_id):
        return []
    state_ms = calendar_time.at(state, restores.own(state).state_ms)
    device_ids = [device_id for device_id, _ in push_feed.of_user(state, user_id)]
    return [each for each in device_ids if revocations.cutoff(state, user_id, each)[0] > state_ms]


def may_have_lost(record: RevocationRow, restore: RestoreRow) -> bool:
    """Returns whether the older state may lack the effects of the erasure in a record."""
    is_reused = record.erase_time_ms <= record.reuse_time_ms <= restore.state_ms
    return record.erase_time_ms > max(0, restore.state_ms - _IN_FLIGHT_MS) and not is_reused


def erase_again(space: UserSpace, command: EraseAgainCommand) -> Iterator[int]:
    """Repeats erasures and logouts before anyone can reach the users. Their effects wait in the outbox."""
    restore = restores.own(space.state)
    erased = [each for each in command.user_ids if restore.is_waiting and is_erased(space.state, each)]
    for user_id in erased:
        keeps_time = space.level >= features.ORIGINAL_ERASURE_TIME
        original_ms = revocations.find(space.state, user_id).erase_time_ms if keeps_time else 0
        yield from erasure.erase(space, EraseUserRequest(user_id=user_id, note=_NOTE), original_ms)
    for user_id in command.user_ids if restore.is_waiting and space.level >= features.RESTORED_COPIES else ():
        for device_id in logged_out_devices(space.state, user_id):
            push_tokens.remove(space, user_id, device_id)
    held = [
        shard for shard, status in enumerate((space.shards or b"")[: shards.HOME]) if status == shards.FROZEN
    ]
    for user in command.digests if restore.is_waiting else ():
        yield work.ENDLESS
        yield from recording.erase_again(space, user, held)
    if erased:
        restore.erased_users += len(erased)
        restores.put_own(space, restore)


def resume(space: UserSpace, command: ResumeCommand) -> Generator[int, None, Failed | None]:
    """Serves the shards that the map assigns to this cell, and gives up the others."""
    restore, owners = restores.own(space.state), command.shard_map.owners
    if not restore.is_waiting:
        return None
    if shards.is_moving(space.state):
        return directory.refused("the cell is still deleting copies of shards from its older state")
    assert space.shards is not None
    space.advance_to(command.revision + 1)
    table = bytearray(space.shards)
    for shard, owner in enumerate(owners):
        if owner == restore.cell_id:
            if table[shard] == shards.ABSENT:
                restore.empty_shards.append(shard)
                yield from numbering.advance_shard(space, shard, restore)
            table[shard] = shards.OWNED
        elif table[shard] != shards.ABSENT:
            restore.released_shards.append(shard)
    if restore.cell_id:
        copies.copy_map(space, command.shard_map)
    else:
        table[shards.HOME] = shards.OWNED
        _store_map(space, command.shard_map)
    space.put(shards.TABLE, bytes(table), space.shards)
    # Consecutive shards have the same difference to their position, and are swept as one move.
    for _, run in groupby(enumerate(restore.released_shards), lambda each: each[1] - each[0]):
        first, *others = (shard for _, shard in run)
        # No attempt has such an ID: those of the lost time are far lower, and later ones are higher.
        move = ShardMove(move_id=restore.incarnation - first, first_shard=first, shard_count=1 + len(others))
        move.source, move.destination = restore.cell_id, owners[first]
        moves.discard_copy(space, MoveRow(move=move))
    restore.is_waiting = False
    restore.losses.extend(command.losses)
    restores.put_own(space, restore)
    return None
