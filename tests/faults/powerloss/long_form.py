"""Runs every scenario except `long_read`, and every mutant, and prints the results.

Above 64 disk images for a cut, it tries a sample that includes both extremes. The complete recording must
reproduce the real directory byte for byte. Mutants omit a write, a sync or the wait for it, and each must be
detected.
"""

from __future__ import annotations

import multiprocessing
import sys
import tempfile
import time
from collections.abc import Iterator
from functools import partial
from pathlib import Path

from tests.faults.powerloss import scenarios, strace
from tests.faults.powerloss.checker import LOST, MEMORY, RECOVERED, REFUSED, WRONG, Recording, Report, check
from tests.faults.powerloss.cuts import QUICK, THOROUGH
from tests.faults.powerloss.mutants import MUTANTS, mutated
from tests.faults.powerloss.scenarios import recorded

PROCESSES = 2
SEEDS = (1, 2)
PUTS = 80
_MISSING = ("page", "size", "name")


def main() -> int:
    """Returns 0 if no image was lost, wrong or refused, and every mutant was detected."""
    if (reason := strace.why_not()) is not None:
        print(f"power loss cannot be tested: {reason}", file=sys.stderr)
        return 1
    started = time.monotonic()
    with tempfile.TemporaryDirectory() as directory:
        recordings = list(_record(Path(directory)))
    print(f"recorded {len(recordings)} nodes in {time.monotonic() - started:.0f} s\n", flush=True)
    with multiprocessing.get_context("spawn").Pool(PROCESSES) as pool:
        print(_HEAD)
        findings = []
        jobs = [(recording, seed) for recording in recordings for seed in SEEDS]
        for report in pool.imap(_check, jobs):
            print(_line(report), flush=True)
            findings.extend(report.findings)
        print("\n".join(("", *findings)), flush=True)
        by_name = {recording.name: recording for recording in recordings}
        missed = 0
        mutant_jobs = [(number, by_name[mutant.recording]) for number, mutant in enumerate(MUTANTS)]
        for mutant, report in zip(MUTANTS, pool.imap(_check_mutant, mutant_jobs), strict=True):
            found = report.verdicts[mutant.verdict] > 0
            missed += not found
            outcome = f"{mutant.verdict} after {report.opened} disks" if found else "NOT FOUND"
            print(f"{mutant.name:<48} {mutant.recording:<20} {outcome}", flush=True)
    print(f"\n{time.monotonic() - started:.0f} s")
    return 1 if findings or missed else 0


def _record(directory: Path) -> Iterator[Recording]:
    one_node = recorded(partial(scenarios.one_node, puts=PUTS), directory / "one")
    yield one_node
    with tempfile.TemporaryDirectory(dir=MEMORY) as scratch:
        again = partial(scenarios.one_node_again, first=one_node, scratch=Path(scratch), puts=PUTS // 2)
        yield recorded(again, directory / "again")
    yield from recorded(partial(scenarios.two_nodes, puts=PUTS), directory / "two")
    yield recorded(partial(scenarios.snapshot, puts=PUTS // 2), directory / "snapshot")
    yield recorded(scenarios.absent_device, directory / "absent")


def _check(job: tuple[Recording, int]) -> Report:
    recording, seed = job
    scratch = Path(tempfile.mkdtemp(dir=MEMORY))
    report = check(recording, scratch, seed=seed, effort=THOROUGH)
    if not report.findings:
        scratch.rmdir()
    return report


def _check_mutant(job: tuple[int, Recording]) -> Report:
    number, recording = job
    mutant = MUTANTS[number]
    faulty = mutated(recording, mutant)
    with tempfile.TemporaryDirectory(dir=MEMORY) as scratch:
        return check(faulty, Path(scratch), seed=SEEDS[0], effort=QUICK, stop_at=frozenset({mutant.verdict}))


_HEAD = (
    f"{'':<20} {'':>8} {'':>6} {'':>7} {'differ-':>8} {'torn':>6} {'- with missing -':^20} "
    f"{'torn':>6} {'re-':>7} {'re-':>10} {'re-':>8}\n"
    f"{'node':<20} {'moments':>8} {'acks':>6} {'disks':>7} {'ent':>8} {'page':>6} "
    + " ".join(f"{what:>6}" for what in _MISSING)
    + f" {'tail':>6} {'played':>7} {'covered':>10} {'fused':>8} {'lost':>6} {'wrong':>6}"
)


def _line(report: Report) -> str:
    missing = [
        sum(count for kind, count in report.images.items() if kind.startswith("missing") and what in kind)
        for what in _MISSING
    ]
    verdicts = report.verdicts
    return (
        f"{report.name:<20} {report.moments:>8,} {report.acknowledged:>6,} {report.images.total():>7,} "
        f"{report.opened:>8,} {report.images['torn page']:>6,} "
        + " ".join(f"{count:>6,}" for count in missing)
        + f" {report.torn_tails:>6,} {report.replayed:>7,} {verdicts[RECOVERED]:>10,} "
        f"{verdicts[REFUSED]:>8,} {verdicts[LOST]:>6,} {verdicts[WRONG]:>6,}"
    )
