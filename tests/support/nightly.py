"""Runs the long tests, and the randomized ones with fresh seeds.

    python -m tests.support.nightly [MINUTES [simulated | real]]

MINUTES (default: 60) scales the steps that run for a given time. Simulated clusters and the memory soak each
take half of it, the property tests a quarter, gateway abuse a sixth, and each fuzzer a twelfth. The other
steps run once, however long they take. Below the default, the simulators and the long tests get fewer seeds,
and only the main suite is repeated without a compiler.
The simulators run beside the other steps, which mostly wait, and print their output when they end.
The second argument selects only the simulators, or only the other steps.
A failure does not stop the run; the final table has the command that reproduces it. That command is also
saved in `failures/`, with the output of a simulator.
A step that cannot run on this machine exits with code 77, and is reported as skipped.
"""

from __future__ import annotations

import os
import random
import shlex
import subprocess
import sys
import time
from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass, field
from functools import partial
from multiprocessing.pool import ThreadPool
from pathlib import Path

from rich.console import Console
from rich.table import Table

from bench import failure_reports
from tools.packaging.cores import cores

MINUTES = 60
SEEDS_MIN, SEEDS_MAX = 50, 500
"""Of one round of a simulator."""
SOAK_MINUTES_MIN = 5
"""A node's caches grow for the first minute, which must lie in the soak's warm-up."""
FUZZING_PYTHON = ".venv/fuzz/bin/python"
WITHOUT_COMPILER = "env KVRAFT_TRANSPORT=grpcio KVRAFT_PURE_PYTHON=1"
PARTS = ("simulated", "real")
SKIPPED = 77
"""The exit code of a step that checked nothing, as in Automake."""


@dataclass(frozen=True)
class Step:
    """A command that runs at least once, and again with new seeds until its time is over."""

    name: str
    command: str
    """May contain `{seed}`, or `{seeds}` for a range."""
    minutes: float = 0
    is_simulated: bool = False
    """Whether its result is independent of real time, so that it can run on the CPU time that is left."""


@dataclass(slots=True)
class Outcome:
    """The result of a step."""

    name: str
    rounds: int = 0
    elapsed_s: float = 0.0
    failed_commands: list[str] = field(default_factory=list)
    is_skipped: bool = False

    @property
    def result(self) -> str:
        """The result in one word."""
        return "FAILED" if self.failed_commands else "SKIPPED" if self.is_skipped else "passed"


def seed_count(minutes: int) -> int:
    """Returns the number of seeds in one round of a simulator."""
    return min(SEEDS_MAX, max(SEEDS_MIN, SEEDS_MAX * minutes // MINUTES))


def steps(minutes: int) -> list[Step]:
    """Returns the steps. Those of each kind run in this order."""
    parallel = f"python -m pytest -q --numprocesses={2 * cores()} --dist=loadscope"
    properties = "-m hypothesis --hypothesis-profile=fresh --hypothesis-seed={seed}"
    fuzzer = FUZZING_PYTHON if Path(FUZZING_PYTHON).exists() else "python"
    drill = "python -m tests.cluster.drills"
    suites = "test test-acceptance test-release test-simulated" if minutes >= MINUTES else "test"
    share = seed_count(minutes) / SEEDS_MAX
    return [
        Step("simulated clusters", "python -m tests.sim {seeds}", minutes / 2, is_simulated=True),
        Step("property tests", f"{parallel} {properties}", minutes / 4),
        Step("permissions", "python -m tests.unit.property.rights_oracle {seed}"),
        Step("vulnerabilities", "python -m tests.deploy.vulnerabilities"),
        Step("mutants", "python -m tests.sim.mutants", is_simulated=True),
        Step("simulated cells", "python -m tests.sim.cells {seeds}", is_simulated=True),
        Step("differential test", "python -m tests.sim.differential {seeds}", is_simulated=True),
        Step("crash points", "python -m tests.faults.crashpoints"),
        Step("power loss", "python -m tests.faults.powerloss"),
        Step("restore drill", f"{drill}.restore_drill"),
        Step("transport fuzzing", f"{fuzzer} -m tests.faults.hostile.fuzz {max(10, 5 * minutes)} {{seed}}"),
        Step("memory soak", f"{drill}.soak {max(SOAK_MINUTES_MIN, minutes // 2)}"),
        Step("etcd clients", "python -m pytest -q tests/cluster/drills/etcd_clients.py"),
        Step("client libraries", "python -m tests.clients"),
        Step("OpenAPI fuzzing", f"{drill}.openapi_fuzz {{seed}} {max(1, minutes // 12)}"),
        Step("gateway abuse", f"{drill}.gateway_abuse {{seed}} {max(1, minutes // 6)}"),
        Step("long tests", f"{parallel} --suite=nightly --seed-share={share} --durations=20"),
        Step("image", "python -m tests.deploy.image"),
        Step("rolling upgrade", "python -m pytest -q tests/cluster/drills/rolling_upgrade.py"),
        Step("membership changes", "python -m pytest -qs tests/cluster/drills/tour.py"),
        Step("suites without a compiler", f"{WITHOUT_COMPILER} make --keep-going {suites}"),
    ]


def _run_in_front(command: list[str]) -> tuple[int, str]:
    return subprocess.call(command), ""


def _run_beside(command: list[str]) -> tuple[int, str]:
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT) as process:
        os.setpriority(os.PRIO_PROCESS, process.pid, 19)  # the lowest
        output = process.communicate()[0].decode(errors="replace")
    print(f"\n{shlex.join(command)}\n{output}", flush=True)
    return process.returncode, output


def run(step: Step, seeds: int = SEEDS_MAX) -> Outcome:
    """Runs the rounds of a step, each with so many seeds if it takes a range."""
    outcome, started = Outcome(step.name), time.monotonic()
    while outcome.rounds == 0 or time.monotonic() - started < 60 * step.minutes:
        seed = random.SystemRandom().randrange(1_000_000, 1_000_000_000)
        command = step.command.format(seed=seed, seeds=f"{seed}..{seed + seeds - 1}")
        print(f"\n{step.name}: {command}", flush=True)
        program, *arguments = shlex.split(command)
        program = sys.executable if program == "python" else program
        code, output = (_run_beside if step.is_simulated else _run_in_front)([program, *arguments])
        if code == SKIPPED:
            outcome.is_skipped = True
            break
        if code:
            outcome.failed_commands.append(command)
            print(failure_reports.save(step.name, f"{command}\nexit code {code}\n{output}"), flush=True)
        outcome.rounds += 1
    outcome.elapsed_s = time.monotonic() - started
    print(f"{step.name}: {outcome.result} in {outcome.elapsed_s:.0f} s", flush=True)
    return outcome


def main(arguments: Sequence[str]) -> int:
    """Runs every step, and returns 0 if none failed."""
    parts = arguments[1:] or PARTS
    if not all(each.isdecimal() for each in arguments[:1]) or not {*parts} <= {*PARTS}:
        print(__doc__, file=sys.stderr)
        return 2
    minutes = int(arguments[0]) if arguments else MINUTES
    seeds = seed_count(minutes)
    chosen = [each for each in steps(minutes) if ("simulated" if each.is_simulated else "real") in parts]
    # A daemon thread, so that Ctrl-C does not wait for the remaining simulators.
    with ThreadPool(1) as beside:
        simulated = [each for each in chosen if each.is_simulated]
        pending = beside.map_async(partial(run, seeds=seeds), simulated)
        outcomes = [run(each, seeds) for each in chosen if not each.is_simulated] + pending.get()
    table = Table("step", "result", "rounds", "minutes", "failed command")
    table.columns[-1].overflow = "fold"
    for each in outcomes:
        elapsed = f"{each.elapsed_s / 60:.1f}"
        table.add_row(each.name, each.result, str(each.rounds), elapsed, "\n".join(each.failed_commands))
    Console().print(table)
    results = Counter(each.result for each in outcomes)
    print(f"{results['passed']} passed, {results['FAILED']} failed, {results['SKIPPED']} skipped")
    return 1 if results["FAILED"] else 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
