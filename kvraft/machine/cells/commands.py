"""Dispatch of `CellCommand`, which only nodes propose."""

from __future__ import annotations

import struct
from collections.abc import Generator
from itertools import islice

from kvraft.api.reasons import Reason
from kvraft.internal.v1.cell_pb2 import CellCommand, CellRow, EndSessionsCommand, HoldCommand
from kvraft.machine import features, keys, lease_commands, shards
from kvraft.machine.cells import (
    copies,
    directory,
    earlier_keys,
    erasure_notices,
    inbox,
    moves,
    references,
    rejoining,
    restores,
    routing,
)
from kvraft.machine.errors import UnknownCommandError
from kvraft.machine.plain import Confirmation, Delivery, delivery
from kvraft.machine.results import DONE, DoneResult, Failed
from kvraft.machine.users.accounts import sessions
from kvraft.machine.users.auth import audit
from kvraft.machine.users.core import fingerprints, outbox
from kvraft.machine.users.core.keys import BY_LEASE
from kvraft.machine.users.core.space import SessionEnd, UserSpace
from kvraft.storage.interfaces import StateReader
from kvraft.v1.admin_pb2 import AuditEntry

SESSIONS_AT_ONCE_MAX = 1_000
HELD = "a backup is in progress"
_NOT_SHARDED = "the cluster is not sharded; add a cell first"
_HOLD = struct.Struct(">QQ")


def deliver(space: UserSpace, entry: Delivery) -> DoneResult | Failed | Generator[int, None, DoneResult]:
    """Applies a `deliver` command, or returns the steps that do."""
    if space.shards is None:
        return directory.refused(_NOT_SHARDED)
    is_paused = bool(_hold_id(space))
    done = routing.refusal(space.shards, entry.destination, False) or inbox.deliver(space, entry, is_paused)
    return routing.MOVING if is_paused and isinstance(done, Failed) else done


def confirm(space: UserSpace, entry: Confirmation) -> DoneResult | Failed:
    """Applies a `confirm` command."""
    if space.shards is None:
        return directory.refused(_NOT_SHARDED)
    if failed := routing.refusal(space.shards, entry.source, False):
        return failed
    if posted_ms := outbox.confirm(space, entry.source, entry.destination, entry.seq):
        erasure_notices.note_if_overtaken(space, posted_ms)
    return DONE


def apply(space: UserSpace, command: CellCommand) -> Generator[int, None, DoneResult | Failed]:
    """Applies any command but `deliver` and `confirm`, in steps (`users.core.registry.Steps`). Raises
    UnknownCommandError."""
    space.touched.cells = True
    if command.HasField("join"):
        return _join(space, command.join) or DoneResult()
    table, failed = space.shards, None
    if table is None:
        return directory.refused(_NOT_SHARDED)
    match kind := command.WhichOneof("command"):
        case "change_map":
            # A backup could otherwise find a shard in two cells, or in none.
            if command.change_map.HasField("begin") and _hold_id(space):
                return directory.refused(HELD)
            failed = routing.refusal(table, shards.HOME, False) or directory.change(space, command.change_map)
        case "shard":
            if command.shard.step != command.shard.STEP_SWEEP and restores.is_waiting(space.state):
                return directory.refused(rejoining.WAITING)
            failed = moves.apply(space, command.shard)
        case "copy_map":
            copies.copy_map(space, command.copy_map)
        case "copy_auth":
            copies.copy_auth(space, command.copy_auth)
        case "copy_erasure_notice":
            erasure_notices.copy_notice(space, command.copy_erasure_notice)
        case "earlier_keys":
            earlier_keys.store(space, command.earlier_keys)
        case "merge_revocations":
            copies.merge_revocations(space, command.merge_revocations)
        case "merge_traces":
            copies.merge_fingerprints(space, command.merge_traces)
        case "end_sessions":
            _end_sessions(space, command.end_sessions)
        case "hold":
            failed = _hold(space, command.hold)
        case "restored" | "erase_again" | "resume" | "repair" | "repaired":
            failed = yield from _after_restore(space, command)
        case _:
            raise UnknownCommandError(f"unknown cell command kind {kind}")
    return failed or DoneResult()


def _after_restore(space: UserSpace, command: CellCommand) -> Generator[int, None, Failed | None]:
    """Applies the commands by which a restored cell rejoins, and by which references are repaired."""
    if space.level < features.CELL_RESTORE:
        return directory.refused(f"restoring one cell needs feature level {features.CELL_RESTORE}")
    match command.WhichOneof("command"):
        case "restored":
            return (yield from rejoining.record(space, command.restored))
        case "resume":
            return (yield from rejoining.resume(space, command.resume))
        case "repair":
            return references.repair(space, command.repair)
        case "erase_again":
            yield from rejoining.erase_again(space, command.erase_again)
        case _:
            restores.record_progress(space, command.repaired)
    return None


def _join(space: UserSpace, row: CellRow) -> Failed | None:
    """Makes this Raft group a cell. Cell 0 starts with all shards, and any other must be empty. Repeating it
    changes nothing."""
    known = shards.cell(space.state)
    if known is not None:
        is_same = known.cell_id == row.cell_id and (known.secret == row.secret or not row.cell_id)
        return None if is_same else directory.refused("the cell already belongs to another cluster")
    if not row.secret:
        return Failed(Reason.INVALID_ARGUMENT)
    if row.cell_id and any(
        next(space.state.scan(each, keys.prefix_end(each)), None) for each in (keys.KV, shards.OWNERS)
    ):
        return directory.refused(f"cell {row.cell_id} is not empty")
    stored = CellRow()
    stored.CopyFrom(row)
    if not row.cell_id:
        stored.since_revision, stored.since_ms = space.revision, space.clock_ms
        directory.create(space)
    space.put(shards.CELL, stored.SerializeToString(deterministic=True), None)
    statuses = [shards.ABSENT if row.cell_id else shards.OWNED] * shards.FEED
    space.put(shards.TABLE, bytes((*statuses, shards.OWNED)), None)
    if space.level >= features.TARGETED_REWRITES:
        has_users = next(space.state.scan(shards.OWNERS, keys.prefix_end(shards.OWNERS)), None) is not None
        fingerprints.begin(space, space.clock_ms if has_users else 0)
    # This also makes every cell appear in an audit export, which a restore checks.
    audit.record(space, AuditEntry.ACTION_OPERATE, subject=f"cell {row.cell_id} joined")
    return None


def _end_sessions(space: UserSpace, command: EndSessionsCommand) -> None:
    """Ends a bounded number of the sessions whose leases have ended in cell 0. Later sessions stay, because a
    lease ID can be granted again."""
    found = (
        device
        for lease_id in command.lease_ids
        for device in sessions.indexed(space.state, BY_LEASE, lease_id)
    )
    is_stepped = space.level >= features.GATEWAY_LEASES
    count_max = lease_commands.SESSIONS_AT_ONCE_MAX if is_stepped else SESSIONS_AT_ONCE_MAX
    for device in list(islice(found, count_max)):
        session = sessions.find(space.state, *device)
        if session is not None and session.epoch <= command.through_revision:
            sessions.end(space, *device, SessionEnd.EXPIRED)


def hold_id_at(state: StateReader, clock_ms: int) -> int:
    """Returns the ID of the pause that is in effect, or 0. A pause expires, so a backup that crashes cannot
    block the channels forever."""
    row = state.get(shards.HOLD)
    hold_id, until_ms = (0, 0) if row is None else _HOLD.unpack(row)
    return hold_id if clock_ms < until_ms else 0


def _hold_id(space: UserSpace) -> int:
    return hold_id_at(space.state, space.clock_ms)


def _hold(space: UserSpace, command: HoldCommand) -> Failed | None:
    """Begins, extends or (with duration 0) ends a backup's pause of the channels. Ending an expired pause
    fails, which shows the backup that its snapshots may be inconsistent."""
    active = _hold_id(space)
    if active not in (0, command.hold_id):
        return directory.refused("another backup is in progress")
    if not command.duration_ms and not active:
        return directory.refused("the pause has already ended")
    is_home = space.shards is not None and space.shards[shards.HOME] == shards.OWNED
    if command.duration_ms and is_home and directory.read(space.state).moves:
        return directory.refused("shards are moving; wait for the moves or abort them")
    row = _HOLD.pack(command.hold_id, space.clock_ms + command.duration_ms)
    space.put(shards.HOLD, row, space.get(shards.HOLD))
    return None


def channel_command(command: CellCommand) -> Delivery | Confirmation | None:
    """Returns the typed form of a `deliver` or `confirm` command that was not plain, so that both decoders
    share one handler."""
    if command.HasField("confirm"):
        return Confirmation(command.confirm.source, command.confirm.destination, command.confirm.seq)
    return delivery(command.deliver) if command.HasField("deliver") else None
