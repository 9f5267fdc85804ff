"""`make bench-replay`: records the workloads, counts their replays, and compares them with the budget."""

from __future__ import annotations

import os
import re
import shutil
import subprocess
import sys
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import nullcontext
from pathlib import Path

import click

from bench.load import machine
from bench.replay.recording import WORKLOADS, Log, record
from kvraft import compiled
from kvraft.local.child_nodes import TemporaryDirectory

_REPLICA = Path(__file__).with_name("replica.py")


def _instructions(python: str, log: Log) -> int:
    profile = Path(log.directory).with_suffix(".callgrind")
    callgrind = ["valgrind", "--tool=callgrind", "--instr-atstart=no", f"--callgrind-out-file={profile}"]
    replay = [python, "-P", str(_REPLICA), log.directory, str(log.after_index), str(log.through_index)]
    environment = os.environ | {"PYTHONHASHSEED": "0", "PYTHONPATH": ""}
    ran = subprocess.run([*callgrind, *replay], env=environment, capture_output=True, text=True, check=False)
    total = None if ran.returncode else re.search(r"^totals: ([1-9]\d*)", profile.read_text(), re.MULTILINE)
    if total is None:
        raise click.ClickException(f"the replay failed:\n{ran.stderr[-2_000:]}")
    return int(total[1])


def _measure(python: str, names: Sequence[str], directory: Path, generator: Path) -> dict[str, float]:
    """Returns the instructions per message, summed over one replica of each cell."""
    program = [python, "-P", "-m", "kvraft"]
    recorded = {name: record(WORKLOADS[name], directory / name, program, generator) for name in names}
    with ThreadPoolExecutor(os.cpu_count()) as pool:
        counts = {
            name: [pool.submit(_instructions, python, log) for log in logs] for name, logs in recorded.items()
        }
    return {name: sum(each.result() for each in counts[name]) / WORKLOADS[name].messages for name in names}


@click.command()
@click.option(
    "--workload", "names", multiple=True, default=list(WORKLOADS), type=click.Choice(list(WORKLOADS))
)
@click.option(
    "--before",
    type=click.Path(exists=True, dir_okay=False, path_type=Path),
    help="The `kvraft` command of another installation, which records and replays its own logs.",
)
@click.option(
    "--keep",
    type=click.Path(file_okay=False, resolve_path=True, path_type=Path),
    help="Keep the logs and Callgrind's profiles in this directory, and reuse its logs.",
)
@click.option(
    "--generator",
    default=".venv/peers/chat",
    type=click.Path(exists=True, dir_okay=False, resolve_path=True, path_type=Path),
    help="The program built from bench/generator/chat.",
)
def main(names: Sequence[str], before: Path | None, keep: Path | None, generator: Path) -> None:
    """Count a replica's instructions per chat message."""
    if shutil.which("valgrind") is None:
        raise click.ClickException("valgrind is not installed")
    if not compiled.in_use():
        raise click.ClickException("the budget is for the compiled modules: run `make install`")
    with TemporaryDirectory("kvraft-bench-") if keep is None else nullcontext(keep) as directory:
        now = _measure(sys.executable, names, directory / "now", generator)
        older = before and _measure(str(before.with_name("python")), names, directory / "before", generator)
    click.echo(f"{machine()}\n")
    click.echo(
        f"{'instructions per message':26}{'now':>11}{'budget':>11}" + "     before  ratio" * bool(older)
    )
    for name, count in now.items():
        comparison = f"{older[name]:11,.0f}{count / older[name]:7.2f}" if older else ""
        click.echo(f"{name:26}{count:11,.0f}{WORKLOADS[name].budget:11,}{comparison}")
    if exceeded := [name for name, count in now.items() if count > WORKLOADS[name].budget]:
        raise click.ClickException(f"above the budget: {', '.join(exceeded)}")


if __name__ == "__main__":
    main()
