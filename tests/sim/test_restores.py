"""Random histories of backups, restores and device removals, read by devices that never reset their cursors.

A restore is offline, so this drives the state machine directly rather than a simulated cluster.
"""

from __future__ import annotations

import random
from typing import Any

import pytest

from kvraft.api.limits import NUMBER_MAX
from kvraft.api.reasons import Reason
from kvraft.machine.cells import numbering as shard_numbering
from kvraft.machine.users.queues import sequences
from kvraft.restore import numbering
from kvraft.v1 import admin_pb2
from tests.sim.history import Violation
from tests.unit.machine.users.message_store import MessageStore, check_laws

DEVICES = ("phone", "tv")
MUTANTS = {
    "fixed revision gap": (numbering, "first_revision", lambda last, _: last + 1_000_000_000),
    "restored queues continue their numbers": (shard_numbering, "_skip_sequences", lambda *_: None),
    "new queues start at 1 after a restore": (sequences, "raise_floor", lambda *_: None),
    "deleted queues are forgotten": (sequences, "retire", lambda *_: None),
}


def send_and_read(
    store: MessageStore, cursors: dict[str, int], message_id: str, *, acknowledges: bool
) -> int:
    """Checks that each device reads exactly the new message. Returns its revision."""
    for device_id in DEVICES:
        store.register("bob", device_id)
    revision = store.send(message_id).header.revision
    for device_id, cursor in cursors.items():
        if acknowledges and isinstance(store.acknowledge(cursor, device_id=device_id), Reason):
            raise Violation(f"cursor {cursor} of {device_id} was refused")
        found = store.live("bob", device_id, cursor)
        if [each.message.message_id for each in found] != [message_id]:
            raise Violation(f"{device_id} read {found} after {cursor}, not {message_id}")
        cursors[device_id] = found[0].seq
    return revision


def run(seed: int) -> None:
    chance, store = random.Random(seed), MessageStore()
    backups = [dict(store.state.rows)]
    cursors, last_revision = dict.fromkeys(DEVICES, 0), 0
    for step in range(150):
        match chance.randrange(10):
            case 0:
                backups.append(dict(store.state.rows))
            case 1 | 2:
                store.restore(chance.choice(backups))
            case 3:
                store.remove_device("bob", chance.choice(DEVICES))
            case 4:
                store.do("erase_user", admin_pb2.EraseUserRequest(user_id="bob"))
            case _:
                revision = send_and_read(store, cursors, f"m{step}", acknowledges=chance.random() < 0.5)
                if not last_revision < revision <= NUMBER_MAX:
                    raise Violation(f"revision {revision} follows {last_revision}")
                last_revision = revision
        check_laws(store.state)


@pytest.mark.parametrize("seed", range(5))
def test_an_old_cursor_reads_every_later_message_once(seed: int) -> None:
    run(seed)


@pytest.mark.sampled
@pytest.mark.parametrize("mutant", MUTANTS.values(), ids=MUTANTS)
def test_restore_mutant_is_caught(mutant: tuple[Any, ...], monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(*mutant)
    with pytest.raises(Violation):
        run(0)
