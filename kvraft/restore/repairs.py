"""The changes that a restore repeats in the state of a new cluster, before any node serves it."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from hashlib import sha256

from kvraft.backup.archive.files import Erasure
from kvraft.internal.v1.cell_pb2 import RowsCommand
from kvraft.internal.v1.command_pb2 import Command, CommandBatch, CommandGroup
from kvraft.internal.v1.row_pb2 import RevocationRow
from kvraft.machine.cells import copies
from kvraft.machine.machine import BATCH_VERSION, Machine
from kvraft.machine.results import Failed
from kvraft.machine.space import KvSpace
from kvraft.machine.users.auth import revocations
from kvraft.machine.users.core import owned_keys
from kvraft.machine.users.core.rows import find_user
from kvraft.machine.users.core.space import Touched, UserSpace
from kvraft.machine.work import ENDLESS
from kvraft.node.writes.refusals import request_error
from kvraft.storage.interfaces import StateReader, StateStore
from kvraft.v1.user_data_pb2 import UserDataCommand

NOTE = "erased again: the backup was older"
"""In the audit entry."""


def users_in(state: StateReader, erasures: Iterable[Erasure]) -> dict[str, int]:
    """Returns the users of a state whom later erasures concern, with the time of the first of each."""
    times_ms: dict[bytes, list[int]] = {}
    for time_ms, _, user in erasures:
        times_ms.setdefault(user, []).append(time_ms)
    found = {}
    for user_id in owned_keys.users_and_owners(state) if times_ms else ():
        if times := times_ms.get(sha256(user_id.encode()).digest()):
            # If the state has that very erasure, this user is the next owner of the ID.
            record = revocations.find(state, user_id)
            known_ms = record.erase_time_ms
            if find_user(state, user_id) is None:
                is_reused = not owned_keys.predate(state, user_id, record.erase_revision)
            else:
                is_reused = record.reuse_time_ms >= known_ms
            if later := [each for each in times if each != known_ms or not is_reused]:
                found[user_id] = min(later)
    return found


@dataclass(frozen=True, slots=True, kw_only=True)
class Repairs:
    """They are applied in the order of the fields."""

    erasures: Mapping[str, int] = field(default_factory=dict)
    """The original time of each, by user ID."""
    dated: Sequence[tuple[int, Sequence[UserDataCommand]]] = ()
    """Other commands that keep their original time."""
    revocations: Sequence[tuple[bytes, RevocationRow]] = ()
    auth_copies: Sequence[RowsCommand] = ()
    commands: Sequence[UserDataCommand] = ()

    def apply(self, machine: Machine, state: StateStore, level: int, now_ms: int) -> list[str]:
        """Brings the machine's clock to the present. Returns the errors of the commands that have failed."""

        def run(time_ms: int, commands: Sequence[UserDataCommand]) -> Iterator[str]:
            group = CommandGroup(commands=[Command(user_data=each).SerializeToString() for each in commands])
            batch = CommandBatch(version=BATCH_VERSION, time_ms=time_ms, groups=[group])
            (applied,) = filter(None, machine.apply(batch.SerializeToString(), state.applied.term, level))
            for command, answer in zip(commands, applied.answers, strict=True):
                if isinstance(answer.result, Failed):
                    yield f"{command.WhichOneof('command')} failed: {request_error(answer.result)}"

        failures: list[str] = []
        machine.work_max = ENDLESS  # the new files must not have the rows of an erased user
        # With the present time, a later restore would take the erasure for a new one, of the ID's next owner.
        erasures = (
            (at, [UserDataCommand(erase_user={"user_id": n, "note": NOTE})])
            for n, at in self.erasures.items()
        )
        for time_ms, commands in sorted((*erasures, *self.dated), key=lambda each: each[0]):
            failures += run(min(time_ms, now_ms), commands)
        space = UserSpace(KvSpace(state, machine.revision), max(machine.clock_ms, now_ms), Touched(), level)
        for user, record in self.revocations:
            revocations.merge(space, user, record)
        for rows in self.auth_copies:
            copies.copy_auth(space, rows)
        return [*failures, *run(now_ms, self.commands)]
