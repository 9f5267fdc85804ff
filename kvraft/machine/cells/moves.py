"""A cell's steps of a move. `kvraft.node.cells.mover` proposes them, and the shard map decides the outcome.

    source        OWNED -leave-> LEAVING -freeze-> FROZEN -release-> CLEANING -sweep-> ABSENT
    destination   ABSENT -open-> INCOMING -import, verify-> (verified) -adopt-> OWNED

Each step names its attempt and is idempotent. A cell never takes part in an attempt again, nor in an earlier
one, so a delayed command cannot create a second owner.

A body that several users share belongs to the cell, not to a shard. The entries of shards that are arriving
or have left hold references to it like any other.

A body from before sharding or feature level 3 has an ID derived from the revision. An entry that returns to
that cell finds it by its own revision. If an edit or the outbox created the body, the cell stores one more
copy. If either cell is below level 3, the source first copies the body into each entry (`STEP_LOCALIZE`).
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterator
from itertools import chain

from kvraft.api.digest import MASK
from kvraft.api.reasons import Reason
from kvraft.internal.v1.cell_pb2 import MoveRow, ShardCommand
from kvraft.machine import features, shards, sweeps
from kvraft.machine.cells import erasure_notices, indexes
from kvraft.machine.cells.directory import refused, shards_of
from kvraft.machine.cells.move_digest import MoveDigest, body_hash
from kvraft.machine.keys import prefix_end
from kvraft.machine.results import Failed
from kvraft.machine.users.accounts import gateway_leases
from kvraft.machine.users.core import calendar_time, erasing, fingerprints, rewrites
from kvraft.machine.users.core.space import UserSpace
from kvraft.machine.users.queues import bodies
from kvraft.machine.work import PAGE_BYTES
from kvraft.storage.interfaces import StateReader
from kvraft.v1.cell_pb2 import (
    MOVE_PHASE_CLEANING,
    MOVE_PHASE_COPYING,
    MOVE_PHASE_FROZEN,
    MOVE_PHASE_RECEIVING,
    MOVE_PHASE_VERIFIED,
    MovePhase,
    ShardMove,
)

SWEEP_WORK_MAX = 1_000
MISSING = "missing"
"""The metadata of a refused import: the IDs of the bodies that it must include, separated by spaces."""
_STATUSES = {
    MOVE_PHASE_COPYING: shards.LEAVING,
    MOVE_PHASE_FROZEN: shards.FROZEN,
    MOVE_PHASE_RECEIVING: shards.INCOMING,
    MOVE_PHASE_VERIFIED: shards.INCOMING,
    MOVE_PHASE_CLEANING: shards.CLEANING,
}


def _key(move: ShardMove) -> bytes:
    return shards.MOVES + move.move_id.to_bytes(8)


def find(state: StateReader, move: ShardMove) -> MoveRow | None:
    """Returns this cell's part of an attempt."""
    row = state.get(_key(move))
    return None if row is None else MoveRow.FromString(row)


def scan(state: StateReader) -> Iterator[MoveRow]:
    """Yields this cell's parts of all attempts."""
    for _, row in state.scan(shards.MOVES, prefix_end(shards.MOVES)):
        yield MoveRow.FromString(row)


def has_begun(state: StateReader, move: ShardMove) -> bool:
    """Returns whether this cell has taken part in the attempt, or in a later one for any of its shards."""
    last_moves = (state.get(shards.LAST_MOVE + shard.to_bytes(2)) or b"" for shard in shards_of(move))
    return any(int.from_bytes(last) >= move.move_id for last in last_moves)


def clock_lag_ms(behind_ms: int, source_lead_ms: int, destination_lead_ms: int) -> int:
    """Returns how long a destination must wait whose replicated time is `behind_ms` behind the source's.

    Its time never jumps ahead for a move, which would expire its own data early. It need not catch up with
    the lead of a corrected clock, which it never would: the shards' deadlines are then reached later."""
    return behind_ms - max(0, source_lead_ms - destination_lead_ms)


def apply(space: UserSpace, command: ShardCommand) -> Failed | None:
    """Applies a step, or returns why it is refused."""
    row = find(space.state, command.move)
    leads_ms = command.seal.lead_ms, calendar_time.read(space.state).lead_ms
    if (lag_ms := clock_lag_ms(command.seal.clock_ms - space.clock_ms, *leads_ms)) > 0:
        cause = f"this cell's clock is {lag_ms} ms behind the source's"
        return Failed(Reason.CELL_CHANGE_REFUSED, metadata=(("cause", cause), ("behind", str(lag_ms))))
    outcome: str | Failed
    if command.step in (ShardCommand.STEP_OPEN, ShardCommand.STEP_LEAVE):
        outcome = _begin(space, command) if row is None else ""
    elif row is not None and (step := _STEPS.get((command.step, row.phase))):
        outcome = step(space, row, command)
    else:
        phase = 0 if row is None else row.phase
        is_repeated = (command.step, phase) in _REPEATED and has_begun(space.state, command.move)
        outcome = (
            "" if is_repeated else f"attempt {command.move.move_id} is not ready for step {command.step}"
        )
    if isinstance(outcome, Failed):
        return outcome
    return refused(outcome) if outcome else None


def _set_status(space: UserSpace, move: ShardMove, status: int) -> None:
    previous, moved = space.get(shards.TABLE), shards_of(move)
    assert previous is not None, "only a cell takes part in a move"
    space.put(
        shards.TABLE,
        previous[: moved.start] + bytes((status,)) * len(moved) + previous[moved.stop :],
        previous,
    )


def _store(space: UserSpace, row: MoveRow, phase: MovePhase) -> str:
    """Writes this cell's part of a move in a phase, with the matching status of its shards. Like every step,
    it returns an empty string for success."""
    if phase != row.phase:
        row.phase, row.phase_ms = phase, space.clock_ms
        _set_status(space, row.move, _STATUSES[phase])
    space.put(_key(row.move), row.SerializeToString(deterministic=True), space.get(_key(row.move)))
    return ""


def _end(space: UserSpace, row: MoveRow, status: int) -> str:
    """Ends this cell's part of a move, and leaves its shards with a status."""
    _set_status(space, row.move, status)
    space.delete(_key(row.move), space.get(_key(row.move)) or b"")
    return ""


def _serve(space: UserSpace, row: MoveRow, _: ShardCommand | None = None) -> str:
    """Ends a move with this cell as the owner: the destination after the commit, or the source after an
    abort."""
    gateway_leases.adopt(space, shards_of(row.move))  # expiry skips the sessions of unserved shards
    return _end(space, row, shards.OWNED)


def _begin(space: UserSpace, command: ShardCommand) -> str:
    """Starts this cell's part of an attempt. It records the attempt for each shard, which fences this and all
    earlier ones."""
    move, is_source = command.move, command.step == ShardCommand.STEP_LEAVE
    assert space.shards is not None
    if has_begun(space.state, move):
        return f"attempt {move.move_id} has ended"
    if any(
        space.shards[shard] != (shards.OWNED if is_source else shards.ABSENT) for shard in shards_of(move)
    ):
        return "an earlier move of these shards has not been cleaned up"
    for shard in shards_of(move):
        last_key = shards.LAST_MOVE + shard.to_bytes(2)
        space.put(last_key, move.move_id.to_bytes(8), space.get(last_key))
    row = MoveRow(move=move)
    if space.level >= features.FINISHED_ERASURES:
        row.open_erasures.CopyFrom(command.open_erasures)
    return _store(space, row, MOVE_PHASE_COPYING if is_source else MOVE_PHASE_RECEIVING)


def _is_within(row: MoveRow, command: ShardCommand) -> bool:
    return all(each.key and shards.of_row(each.key) in shards_of(row.move) for each in command.rows)


def _localize(space: UserSpace, row: MoveRow, command: ShardCommand) -> str:
    """Copies shared bodies into their queue entries, for a move in which a cell is below feature level 3."""
    if not _is_within(row, command):
        return "a row belongs to another shard"
    for each in command.rows:
        stored = space.get(each.key)
        if stored is not None and (entry := bodies.shared_entry(each.key, stored)) is not None:
            entry.message = bodies.read_encoded(space.state, "", entry.body_id)
            bodies.release(space, "", entry.body_id)
            entry.body_id = 0
            space.put(each.key, entry.encode(), stored)
    return ""


def _import(space: UserSpace, row: MoveRow, command: ShardCommand) -> str | Failed:
    """Stores the next chunk with this cell's body IDs, and adds it to the digest. A repeated chunk is
    ignored."""
    if command.chunk <= row.chunks:
        return ""
    if command.chunk > row.chunks + 1 or not _is_within(row, command):
        return f"chunk {command.chunk} does not follow chunk {row.chunks}, or has a row of another shard"
    body_ids = _share_bodies(space, command)
    if isinstance(body_ids, Failed):
        return body_ids
    digest, released = MoveDigest(), []
    for each in command.rows:
        previous, value = space.get(each.key), each.value if each.HasField("value") else None
        if value and (entry := bodies.shared_entry(each.key, value)):
            entry.body_id = body_ids[entry.body_id]
            value = entry.encode()
        if previous and (entry := bodies.shared_entry(each.key, previous)):
            released.append(entry.body_id)
        indexes.write(space, each.key, value, previous)
        digest.replace(each.key, value, previous)
    change = digest.total(lambda body_id: body_hash(_read_body(space, body_id)))
    # Only now, because the digest reads bodies that this may delete.
    for body_id in released:
        bodies.release(space, "", body_id)
    row.chunks, row.digest, row.rows = command.chunk, (row.digest + change) & MASK, row.rows + digest.rows
    return _store(space, row, row.phase)


def _read_body(space: UserSpace, body_id: int) -> bytes:
    message = bodies.read_encoded(space.state, "", body_id)
    space.looked_at += len(message) // PAGE_BYTES
    return message


def _share_bodies(space: UserSpace, command: ShardCommand) -> dict[int, int] | Failed:
    """Adds the references of a chunk's entries, and returns this cell's body IDs by the source's."""
    entries = [
        entry for each in command.rows if each.value and (entry := bodies.shared_entry(each.key, each.value))
    ]
    references = Counter(entry.body_id for entry in entries)
    revisions = {entry.body_id: entry.revision for entry in entries}
    if references and space.level < features.MOVED_BODIES:
        return refused(f"shared bodies cannot move at feature level {space.level}")
    if sorted(references) != sorted(body.body_id for body in command.bodies):
        return refused(f"chunk {command.chunk} does not list the bodies of its entries")
    found = {
        body.body_id: bodies.find(space.state, body.digest, revisions[body.body_id])
        for body in command.bodies
    }
    if missing := [str(body.body_id) for body in command.bodies if not (found[body.body_id] or body.message)]:
        metadata = ("cause", f"chunk {command.chunk} lacks bodies"), (MISSING, " ".join(missing))
        return Failed(Reason.CELL_CHANGE_REFUSED, metadata=metadata)
    for body in command.bodies:
        if found[body.body_id]:
            bodies.retain(space, found[body.body_id], references[body.body_id])
        else:
            found[body.body_id] = bodies.add(space, "", body.message, references[body.body_id])
    return found


def _freeze(space: UserSpace, row: MoveRow, _: ShardCommand) -> str:
    """Stops serving the shards, so that the last changes can be copied. An erasure must end in the cell that
    knows its ID."""
    if erasing.is_in_shards(space.state, shards_of(row.move)):
        return "a user of these shards is being erased"
    space.touched.lost_shards = True
    return _store(space, row, MOVE_PHASE_FROZEN)


def _verify(space: UserSpace, row: MoveRow, command: ShardCommand) -> str:
    """Compares the copy with the source's seal. Only a verified copy can be committed."""
    seal = command.seal
    if (seal.rows, seal.digest) != (row.rows, row.digest):
        return (
            f"the copy has {row.rows} rows with digest {row.digest:x}, not {seal.rows} with {seal.digest:x}"
        )
    row.seal.CopyFrom(seal)
    return _store(space, row, MOVE_PHASE_VERIFIED)


def _adopt(space: UserSpace, row: MoveRow, _: ShardCommand) -> str:
    """Serves the shards after the commit. Revisions and new queues continue above the source's numbers, which
    clients have seen."""
    space.advance_to(row.seal.revision + 1)
    is_clean = space.level >= features.MOVES_WITHOUT_REWRITE and row.seal.HasField("clean_notice_revision")
    if not is_clean or erasure_notices.notice(space.state).revision > row.seal.clean_notice_revision:
        # The imported rows and answers may be of a user who has just been erased.
        rewrites.note(space, erasure_notices.first_moved_ms(space.state, row))
    if fingerprints.is_enabled(space) and not row.seal.has_traces:
        fingerprints.mark_unrecorded(space, space.clock_ms + fingerprints.CLOCK_MARGIN_MS)
    floor = space.get(shards.SEQUENCE_FLOOR)
    if row.seal.sequence_floor > int.from_bytes(floor or b""):
        space.put(shards.SEQUENCE_FLOOR, row.seal.sequence_floor.to_bytes(8), floor)
    return _serve(space, row)


def discard_copy(space: UserSpace, row: MoveRow, _: ShardCommand | None = None) -> str:
    """Marks this cell's copy of the shards for sweeping."""
    return _store(space, row, MOVE_PHASE_CLEANING)


def after_restore(space: UserSpace) -> None:
    """Ends every attempt up to the current revision. The complete copies stay until the map is known."""
    for row in list(scan(space.state)):
        if row.phase in (MOVE_PHASE_RECEIVING, MOVE_PHASE_CLEANING):
            discard_copy(space, row)
        else:
            _end(space, row, shards.OWNED)
    for shard in range(shards.HOME):
        last_key = shards.LAST_MOVE + shard.to_bytes(2)
        space.put(last_key, space.revision.to_bytes(8), space.get(last_key))


def _sweep(space: UserSpace, row: MoveRow, _: ShardCommand) -> str:
    """Deletes the next rows of a copy that was given up, with their index entries and body references. The
    last step ends the move."""
    ranges = [each for each in shards.ranges(space.state, shards_of(row.move)) if each[1] > row.sweep_key]
    rows = chain.from_iterable(space.state.scan(max(start, row.sweep_key), end) for start, end in ranges)
    doomed, work = sweeps.take(rows, SWEEP_WORK_MAX)
    body_work = 0
    for row_key, stored in doomed:
        row.sweep_key = row_key
        indexes.write(space, row_key, None, stored)
        if entry := bodies.shared_entry(row_key, stored):
            bodies.release(space, "", entry.body_id)
            body_work += entry.size_bytes // PAGE_BYTES
        if body_work >= SWEEP_WORK_MAX:
            break
    if max(work, body_work) >= SWEEP_WORK_MAX:
        return _store(space, row, row.phase)
    # These users may be erased in their new cell.
    rewrites.note(space, erasure_notices.first_moved_ms(space.state, row))
    return _end(space, row, shards.ABSENT)


_STEPS: dict[tuple[int, int], Callable[[UserSpace, MoveRow, ShardCommand], str | Failed]] = {
    (ShardCommand.STEP_LOCALIZE, MOVE_PHASE_COPYING): _localize,
    (ShardCommand.STEP_LOCALIZE, MOVE_PHASE_FROZEN): _localize,
    (ShardCommand.STEP_FREEZE, MOVE_PHASE_COPYING): _freeze,
    (ShardCommand.STEP_RELEASE, MOVE_PHASE_FROZEN): discard_copy,
    (ShardCommand.STEP_CANCEL, MOVE_PHASE_COPYING): _serve,
    (ShardCommand.STEP_CANCEL, MOVE_PHASE_FROZEN): _serve,
    (ShardCommand.STEP_IMPORT, MOVE_PHASE_RECEIVING): _import,
    (ShardCommand.STEP_VERIFY, MOVE_PHASE_RECEIVING): _verify,
    (ShardCommand.STEP_ADOPT, MOVE_PHASE_VERIFIED): _adopt,
    (ShardCommand.STEP_CANCEL, MOVE_PHASE_RECEIVING): discard_copy,
    (ShardCommand.STEP_CANCEL, MOVE_PHASE_VERIFIED): discard_copy,
    (ShardCommand.STEP_SWEEP, MOVE_PHASE_CLEANING): _sweep,
}
_REPEATED = {
    (ShardCommand.STEP_FREEZE, MOVE_PHASE_FROZEN),
    (ShardCommand.STEP_VERIFY, MOVE_PHASE_VERIFIED),
    (ShardCommand.STEP_ADOPT, 0),
    *(
        (step, phase)
        for step in (ShardCommand.STEP_RELEASE, ShardCommand.STEP_CANCEL)
        for phase in (MOVE_PHASE_CLEANING, 0)
    ),
    (ShardCommand.STEP_SWEEP, 0),
}
"""Steps that have already been applied in this phase; 0 is after the attempt's end."""
