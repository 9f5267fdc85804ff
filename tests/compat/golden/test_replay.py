"""The logs of a release replay to the same rows, results and costs, entry by entry."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest

from kvraft.internal.v1.command_pb2 import Command, CommandBatch
from tests.compat.golden import logs
from tests.compat.golden.messenger import ARCHIVES, HOLD_S, facts_of, name_of
from tests.compat.releases import LAST, ROOT, unless_last

SHARDED = [each for each in ARCHIVES if each.name == "sharded.tar.xz"]
TO_CELL_0 = {
    "0.3.0": {"sessions", "log_floor", "revocations", "erasure"},
    "0.4.0": {"sessions", "log_floor", "erased_user", "group_changed", "feed_entry", "feed_erasure"},
    "0.5.0": {
        *("sessions", "log_floor", "erased_user", "feed_entry", "feed_erasure", "media_deletion"),
        *("reaction", "reaction_erasure", "keys_changed", "directory_changed"),
    },
}
TO_CELL_0 |= dict.fromkeys(("0.6.0", "0.7.0", "0.8.0", "0.9.0", "1.0.0"), TO_CELL_0["0.5.0"])
NEVER_WAITING = {version: {"log_floor"} for version in ("0.6.0", "0.7.0", "0.8.0", "0.9.0", "1.0.0")}
"""From 0.6.0, a held cell does not send the request to which this effect responds."""
BOTH_WAYS = {
    *("enqueue", "keep_for_sender", "marker", "change", "joined", "left", "erased"),
    *("media_share", "media_withdrawal", "media_unlink", "media_reader", "log_floor_request"),
}
ADDED_BOTH_WAYS = {
    version: {"imported_user", "direct_import", "group_import"} for version in ("0.8.0", "0.9.0")
}
ADDED_BOTH_WAYS["1.0.0"] = ADDED_BOTH_WAYS["0.9.0"] | {"backfill", "channel_post", "dropped"}


def commands_of(entry: logs.Entry) -> list[Command]:
    groups = CommandBatch.FromString(entry.data).groups
    outer = [Command.FromString(each) for group in groups for each in group.commands]
    return [each for command in outer for each in command.list.commands or [command]]


def marks_of(archive: Path) -> list[pytest.MarkDecorator]:
    """The landing gate replays all logs of the last release, and the oldest sharded ones."""
    return [] if archive == SHARDED[0] else unless_last(archive.parent.name)


@pytest.mark.parametrize(
    "archive", [pytest.param(each, marks=marks_of(each)) for each in ARCHIVES], ids=name_of
)
def test_released_log_entries_replay_with_the_same_results(archive: Path) -> None:
    digests = {}
    for name, log in logs.in_archive(archive).items():
        state = logs.DigestedState(log.rows)
        outcomes = zip(log.entries, log.outcomes, logs.replay(log.entries, state), strict=True)
        for position, (entry, released, found) in enumerate(outcomes):
            assert found == released, f"entry {position} of {name} differs: {commands_of(entry)}"
        digests[name] = state.digest
    assert digests == facts_of(archive)["digests"]


def assert_a_follower_has_the_same_rows(archive: Path) -> None:
    for name, log in logs.in_archive(archive).items():
        digests = logs.replay_as_follower(log.entries, logs.FlushedState(log.rows))
        for position, (released, found) in enumerate(zip(log.outcomes, digests, strict=True)):
            assert found == released.rows, f"entry {position} of {name} in {name_of(archive)} differs"


def test_a_follower_that_pauses_has_the_rows_of_the_last_release() -> None:
    (archive,) = (each for each in ARCHIVES if name_of(each) == f"{LAST}-simulated")
    assert_a_follower_has_the_same_rows(archive)


@pytest.mark.release(covered_by="test_a_follower_that_pauses_has_the_rows_of_the_last_release")
def test_the_modules_that_nodes_run_replay_alike_as_leader_and_as_follower() -> None:
    """A child process uses the compiled modules if they were built, unlike this one."""
    command = [sys.executable, "-m", "tests.compat.golden.test_replay"]
    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)
    assert (done.returncode, done.stdout.split()) == (0, list(map(name_of, ARCHIVES))), done.stderr


@pytest.mark.parametrize(
    "archive", [pytest.param(each, marks=marks_of(each)) for each in SHARDED], ids=name_of
)
def test_every_kind_of_effect_was_delivered_and_is_waiting(archive: Path) -> None:
    """The cells were held from before the kill until `released_ms`."""
    released_ms = (facts_of(archive)["time"] + HOLD_S) * 1_000
    both_ways = BOTH_WAYS | ADDED_BOTH_WAYS.get(archive.parent.name, set())
    for name, kinds in (
        ("logs/cell0", both_ways | TO_CELL_0[archive.parent.name]),
        ("logs/cell1", both_ways),
    ):
        delivered, waiting = set(), set()
        for entry in logs.in_archive(archive)[name].entries:
            time_ms = CommandBatch.FromString(entry.data).time_ms
            for effect in (each.cell.deliver.effect for each in commands_of(entry)):
                if effect.clock_ms < released_ms <= time_ms:
                    waiting.add(effect.WhichOneof("effect"))
                elif time_ms < released_ms - 3_600_000:
                    delivered.add(effect.WhichOneof("effect"))
        waiting |= NEVER_WAITING.get(archive.parent.name, set())
        assert (kinds - delivered, kinds - waiting) == (set(), set())


if __name__ == "__main__":
    for each in ARCHIVES:
        test_released_log_entries_replay_with_the_same_results(each)
        assert_a_follower_has_the_same_rows(each)
        print(name_of(each))
