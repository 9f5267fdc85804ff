"""Prepares a state to start a new cluster, in which changes that clients saw in the old one may be lost.

A client that remembers an old revision may have seen a change that this state lacks. So every position that
clients resume from is made stale, and they resynchronize instead of resuming from lost history:

- The revision jumps above every number of the old cluster, and with it session epochs, lease IDs and client
  IDs. Earlier watches end with COMPACTED; reads that ask for a minimum revision do not wait.
- Queued messages keep their sequence numbers. Later ones, in every queue, are numbered above the new
  revision, so an old cursor covers only messages that existed when it was issued.
- Every device counts as registered now. Receivers stop waiting for the acknowledgements of lost messages,
  and contact synchronisation returns RESYNC_REQUIRED.
- One-time prekeys are deleted, because they may have been handed out since. Devices upload new ones.
- Every device directory has a new version.
- JWTs issued so far are refused: any of them may have been revoked since.
- Leases end, with their keys and sessions: whoever held one may have lost it to another client.
- The media store is read-only until it is adopted: the old cluster may still be using it.
- Every subscription of the change feed reports a gap.
- Registered clients and stored responses are deleted, because this state may lack a response they received.

A cell that goes back alone stays in its cluster, as a new *incarnation*. It keeps its tokens and its media
store, and takes the revocations from the other cells when it rejoins them (`cells.rejoining`).
If all cells go back in this way, none has the revocations, so JWTs and the media store are treated as above.
"""

from __future__ import annotations

from kvraft.internal.v1.cell_pb2 import RestoreRow
from kvraft.machine import features, keys, lease_commands, shards
from kvraft.machine.cells import erasure_notices, inbox, moves, numbering, restores
from kvraft.machine.machine import Machine, read_memory
from kvraft.machine.space import KvSpace
from kvraft.machine.users.accounts import directory
from kvraft.machine.users.auth import revocations
from kvraft.machine.users.changes import recording
from kvraft.machine.users.core import erasing, placement
from kvraft.machine.users.core.keys import RowKind, kind_of_row, owner_of_row
from kvraft.machine.users.core.space import Touched, UserSpace
from kvraft.machine.users.media import media
from kvraft.machine.users.queues import sequences
from kvraft.storage.interfaces import StateTransaction


def begin_anew(state: StateTransaction, revision: int, now_ms: int) -> None:
    """Makes a state the first one of another cluster, which starts at `revision` and at the latest feature
    level."""
    users = _space_at(state, revision, now_ms)
    revocations.after_restore(users)
    media.after_restore(users)
    _forget_lost_time(users)
    served = shards.served(users.state, shards.COMPLETE)
    for shard in placement.ALL_SHARDS:
        for prefix in placement.owners(served, shard):
            if kind_of_row(prefix) is RowKind.USER:
                numbering.register_devices(users, owner_of_row(prefix))
            elif kind_of_row(prefix) is RowKind.GROUP and state.get(prefix) is not None:
                directory.renew(users, owner_of_row(prefix))


def begin_incarnation(
    state: StateTransaction, revision: int, now_ms: int, *, with_all_cells: bool = False
) -> None:
    """Makes the older state of one cell its next incarnation, which starts at `revision`, in a cluster whose
    other cells keep running or go back too. Commands may be applied before `await_rejoin` completes it."""
    cell, (state_revision, state_ms) = shards.cell(state), read_memory(state)
    assert cell is not None, "only a cell has incarnations"
    restore = RestoreRow(cell_id=cell.cell_id, incarnation=revision, restore_ms=now_ms, is_waiting=True)
    restore.state_revision, restore.state_ms = state_revision, state_ms
    if (earlier := restores.own(state)).is_waiting:
        # This state never rejoined, so its data is as old as that of the earlier restore.
        restore.state_revision, restore.state_ms = earlier.state_revision, earlier.state_ms
    users = _space_at(state, revision, now_ms)
    if with_all_cells:
        revocations.after_restore(users)
        media.after_restore(users)
    restores.put_own(users, restore)
    restores.put_incarnation(users, cell.cell_id, revision)
    if (hold := state.get(shards.HOLD)) is not None:
        # The backup recorded its own pause of the channels, which must not continue.
        state.delete(shards.HOLD, hold)
    moves.after_restore(users)
    erasure_notices.after_restore(users)
    users.shards = table = _replace_status(state, shards.FROZEN, shards.OWNED)
    for shard in range(shards.HOME):
        for _ in numbering.advance_shard(users, shard, restore) if table[shard] == shards.OWNED else ():
            pass
    _forget_lost_time(users)


def await_rejoin(state: StateTransaction) -> None:
    """Freezes all that a new incarnation holds, until its leader has rejoined the cluster."""
    _replace_status(state, shards.OWNED, shards.FROZEN)


def _replace_status(state: StateTransaction, old: int, new: int) -> bytes:
    """Replaces one status of the shards and HOME with another. FEED belongs to the cell, and keeps its
    own."""
    previous = state.get(shards.TABLE) or b""
    table = previous[: shards.FEED].replace(bytes((old,)), bytes((new,))) + previous[shards.FEED :]
    state.put(shards.TABLE, table, previous)
    return table


def _space_at(state: StateTransaction, revision: int, now_ms: int) -> UserSpace:
    """Advances the state to `revision`, and makes new queues start above it. Returns a space for further
    changes."""
    Machine(state).skip_to(revision)
    users = UserSpace(KvSpace(erasing.Hiding(state), revision), now_ms, Touched(), features.LATEST)
    users.shards = state.get(shards.TABLE)
    sequences.raise_floor(users, revision)
    return users


def _forget_lost_time(users: UserSpace) -> None:
    """Discards the leases, stored responses and received effects, which may have changed after this state."""
    inbox.after_restore(users)
    recording.after_restore(users)
    lease_commands.end_all(users)
    for space in (keys.CLIENTS, keys.ANSWERS):
        for row_key, row in list(users.state.scan(*space)):
            users.state.delete(row_key, row)
