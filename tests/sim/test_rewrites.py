"""Clusters whose nodes make their files anew all the time, under everything that may go wrong."""

from __future__ import annotations

from collections import Counter
from contextlib import suppress
from functools import partial

import pytest

from kvraft.api.errors import RequestError
from kvraft.storage.state import rewrite
from tests.sim.simulation import DURATION_S, Simulation
from tests.sim.timeline import MS_US

SEEDS = (2, 5, 8)
EVENTS = {
    "crash kept an unconfirmed rebase",
    "crash lost a rebase",
    "rebase",
    "snapshot installed",
    "state rewritten",
}


class Rewriting(Simulation):
    """Every node is to copy its state again and again."""

    def begin(self) -> None:
        chance = self._stream("rewrites")

        def again() -> None:
            for host in self.world.hosts.values():
                if host.replica is not None and not host.is_paused and chance.random() < 0.5:
                    with suppress(RequestError):
                        host.replica.maintenance.want_rewrite()
            self.timeline.after(chance.randrange(1_500) * MS_US, again)

        def crash_at_times(host, rebase, snapshot) -> None:
            rebase(snapshot)
            if self.timeline.now_us < self._healed_us and chance.random() < 0.1:
                self.timeline.after(0, host.crash, "in a rebase")

        for host in self.world.machines.values():
            host.rebase_log = partial(crash_at_times, host, host.rebase_log)
        again()


@pytest.mark.acceptance
def test_invariants_hold_during_file_rewrites(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(rewrite, "COPY_BYTES_PER_FLUSH", 4_000)
    monkeypatch.setattr(rewrite, "COMMIT_BYTES", 1_000)
    happened: Counter[str] = Counter()
    for seed in SEEDS:
        simulation = Rewriting(seed, duration_s=DURATION_S)
        simulation.begin()
        try:
            simulation.run()
        except Exception as error:
            raise AssertionError(f"seed {seed} at {simulation.timeline.now_us} us") from error
        happened += simulation.report.faults + simulation.report.events
    assert sorted(EVENTS - happened.keys()) == [], "this did not happen at all"
    assert happened["state rewritten"] > 100
