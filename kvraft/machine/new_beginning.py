"""A state as the beginning of another cluster, where what callers were told of the old one may be lost.

Whoever remembers a revision of the old cluster may have seen a change that is not in here. So all that
callers go on from is made to look old, and they begin anew where they would otherwise go on from something
that never was:

- The revision jumps above every number of the old cluster, and with it session epochs, lease IDs and client
  IDs. Earlier watches end with COMPACTED; reads that ask for a minimum revision do not wait.
- Queued messages keep their sequence numbers. Later ones, in every queue, are numbered above the new
  revision, so an old cursor covers only messages that existed when it was issued.
- Every device counts as registered now. Receivers stop waiting for the acknowledgements of lost messages,
  and contact synchronisation returns RESYNC_REQUIRED.
- One-time prekeys go: what is in here may have been taken since. Devices upload others.
- JWTs issued so far are refused: any of them may have been revoked since.
- Leases end, with their keys and sessions: whoever held one may have lost it to somebody else.
- The media store is read-only until it is adopted: the old cluster may still be using it.
- Every subscription of the change feed reports a gap.
- Registered clients are forgotten with their answers: a number may have been answered that is not in here.
"""

from __future__ import annotations

from collections.abc import Iterator

from kvraft.machine import features, keys, lease_commands, shards
from kvraft.machine.cells import inbox
from kvraft.machine.machine import Machine
from kvraft.machine.space import KvSpace
from kvraft.machine.users.accounts import prekeys
from kvraft.machine.users.auth import revocations
from kvraft.machine.users.changes import recording
from kvraft.machine.users.core import keys as user_keys
from kvraft.machine.users.core.rows import find_user, users_after
from kvraft.machine.users.core.space import Touched, UserSpace
from kvraft.machine.users.media import media
from kvraft.machine.users.queues import sequences
from kvraft.machine.users.queues.queue_rows import QueueRow
from kvraft.storage.interfaces import StateTransaction


def begin_anew(state: StateTransaction, revision: int, now_ms: int) -> None:
    """Makes a state the first one of another cluster, which starts at `revision` and at the latest feature
    level."""
    machine = Machine(state)
    machine.skip_to(revision)
    users = UserSpace(KvSpace(state, revision), now_ms, Touched(), features.LATEST)
    users.shards = state.get(shards.TABLE)
    sequences.raise_floor(users, revision)
    revocations.after_restore(users)
    media.after_restore(users)
    inbox.after_restore(users)
    recording.after_restore(users)
    lease_commands.end_all(users)
    for row_key, row in _clients(state):
        state.delete(row_key, row)
    for user_id in users_after(shards.served(state, shards.COMPLETE), ""):
        _register_devices(users, user_id)


def _clients(state: StateTransaction) -> Iterator[tuple[bytes, bytes]]:
    for space in (keys.CLIENTS, keys.ANSWERS):
        yield from list(state.scan(*space))


def _register_devices(space: UserSpace, user_id: str) -> None:
    found = find_user(space.state, user_id)
    assert found is not None, user_id
    user, previous = found
    user.device_set_revision = space.revision
    for device in user.devices:
        device.create_revision = space.revision
        prekeys.forget_one_time(space, user_id, device.device_id)
        _skip_sequences(space, user_keys.queue_key(user_id, device.device_id))
    space.put(user_keys.user_key(user_id), user.SerializeToString(deterministic=True), previous)


def _skip_sequences(space: UserSpace, queue_key: bytes) -> None:
    previous = space.get(queue_key)
    if previous is not None:
        row = QueueRow.decode(previous)
        row.skip_through(space.revision)
        space.put(queue_key, row.encode(), previous)
