"""A state as the beginning of another cluster, where what callers were told of the old one may be lost.

Whoever remembers a revision of the old cluster may have seen a change that is not in here. So all that
callers go on from is made to look old, and they begin anew where they would otherwise go on from something
that never was:

- The revision skips `SKIPPED_REVISIONS`. Watches from before are answered COMPACTED, since the history begins
  behind them; reads that ask for at least a revision are not kept waiting.
- Every device counts as registered now. The numbers of its queue begin anew for its receivers, who would
  otherwise take new messages for such as they have had, and synchronising contacts is answered
  RESYNC_REQUIRED.
- One-time prekeys go: what is in here may have been taken since. Devices upload others.
- Leases end, with their keys and sessions: whoever held one may have lost it to somebody else.
- Registered clients are forgotten with their answers: a number may have been answered that is not in here.
"""

from __future__ import annotations

from collections.abc import Iterator

from kvraft.machine import features, keys, lease_commands
from kvraft.machine.machine import Machine
from kvraft.machine.space import KvSpace
from kvraft.machine.users import keys as user_keys
from kvraft.machine.users import prekeys
from kvraft.machine.users.rows import find_user, users_after
from kvraft.machine.users.space import Touched, UserSpace
from kvraft.storage.interfaces import StateTransaction

SKIPPED_REVISIONS = 1_000_000_000
"""More than a cluster can have given to changes that its survivor has not heard of."""


def begin_anew(state: StateTransaction) -> None:
    """Makes a state the first one of another cluster."""
    machine = Machine(state)
    machine.skip_to(machine.revision + SKIPPED_REVISIONS)
    users = UserSpace(KvSpace(state, machine.revision), machine.clock_ms, Touched(), features.LATEST)
    lease_commands.end_all(users)
    for row_key, row in _clients(state):
        state.delete(row_key, row)
    for user_id in users_after(state, ""):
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
    space.put(user_keys.user_key(user_id), user.SerializeToString(deterministic=True), previous)
