"""The logs of a release replay to the same rows, results and costs, entry by entry."""

from __future__ import annotations

import tarfile
from functools import cache
from pathlib import Path

import pytest

from kvraft.internal.v1.command_pb2 import Command, CommandBatch
from tests.golden import logs
from tests.golden.messenger import ARCHIVES, HOLD_S, facts_of, name_of

SHARDED = [each for each in ARCHIVES if each.name == "sharded.tar.xz"]
TO_CELL_0 = {"sessions", "revocations", "erasure"}
BOTH_WAYS = {
    *("enqueue", "keep_for_sender", "marker", "change", "joined", "left", "erased"),
    *("media_share", "media_withdrawal", "media_unlink", "media_reader", "log_floor_request"),
}


@cache
def logs_in(archive: Path) -> dict[str, list[tuple[logs.Entry, logs.Outcome]]]:
    with tarfile.open(archive) as opened:
        files = (each for each in opened if each.name.startswith("logs/"))
        return {each.name: list(logs.decode(opened.extractfile(each).read())) for each in files}


def commands_of(entry: logs.Entry) -> list[Command]:
    groups = CommandBatch.FromString(entry.data).groups
    outer = [Command.FromString(each) for group in groups for each in group.commands]
    return [each for command in outer for each in command.list.commands or [command]]


@pytest.mark.parametrize("archive", ARCHIVES, ids=name_of)
def test_each_entry_does_what_it_did_in_the_release(archive: Path) -> None:
    digests = {}
    for name, log in logs_in(archive).items():
        state = logs.DigestedState()
        outcomes = logs.replay((entry for entry, _ in log), state)
        for position, ((entry, released), found) in enumerate(zip(log, outcomes, strict=True)):
            assert found == released, f"entry {position} of {name} differs: {commands_of(entry)}"
        digests[name] = state.digest
    assert digests == facts_of(archive)["digests"]


@pytest.mark.parametrize("archive", SHARDED, ids=name_of)
def test_every_kind_of_effect_was_delivered_and_is_waiting(archive: Path) -> None:
    """The cells were held from before the kill until `released_ms`."""
    released_ms = (facts_of(archive)["time"] + HOLD_S) * 1_000
    for name, kinds in (("logs/cell0", BOTH_WAYS | TO_CELL_0 | {"log_floor"}), ("logs/cell1", BOTH_WAYS)):
        delivered, waiting = set(), set()
        for entry, _ in logs_in(archive)[name]:
            time_ms = CommandBatch.FromString(entry.data).time_ms
            for effect in (each.cell.deliver.effect for each in commands_of(entry)):
                if effect.clock_ms < released_ms <= time_ms:
                    waiting.add(effect.WhichOneof("effect"))
                elif time_ms < released_ms - 3_600_000:
                    delivered.add(effect.WhichOneof("effect"))
        assert (kinds - delivered, kinds - waiting) == (set(), set())
