"""`make bench-chat`: runs scenarios in interleaved rounds on one machine."""

from __future__ import annotations

import json
import shutil
import signal
import sys
from collections.abc import Iterator, Sequence
from dataclasses import asdict
from functools import partial
from pathlib import Path
from typing import Any

import click

from bench.chat import report
from bench.chat.contenders import BEFORE, CONTENDERS, Contender, before
from bench.chat.generator import GeneratorError
from bench.chat.offline import DEEP_QUEUE_MESSAGES
from bench.chat.report import Result
from bench.chat.scenarios import SCENARIOS, Options, Round
from bench.load import machine
from kvraft.api.limits import CHANNEL_MEMBERS_MAX, MEMBERS_MAX
from kvraft.local.child_nodes import TemporaryDirectory
from kvraft.process import descriptors

_COUNT = click.IntRange(1)
_USERS = click.IntRange(3)
_CHANNEL_SIZE = click.IntRange(2, CHANNEL_MEMBERS_MAX)
_POSITIVE = click.FloatRange(0, min_open=True)


def _installed(keys: Sequence[str]) -> Iterator[Contender]:
    for contender in CONTENDERS:
        if contender.key not in keys:
            continue
        if missing := [program for program in contender.programs if shutil.which(program) is None]:
            click.secho(f"NOT MEASURED: {contender.key} needs {' and '.join(missing)}", fg="red")
        else:
            yield contender


def _rounds(name: str, rounds: int, contenders: Sequence[Contender], options: Options) -> Iterator[Result]:
    """Starts each round with a different contender, so that drift in the machine's speed affects all."""
    for number in range(rounds):
        first = number % len(contenders)
        for contender in (*contenders[first:], *contenders[:first]):
            click.echo(f"{name}, round {number + 1} of {rounds}: {contender.key}")
            result = partial(Result, scenario=name, contender=contender.key, round=number)
            try:
                with TemporaryDirectory("kvraft-bench-") as directory:
                    for case, figures in SCENARIOS[name].run(Round(contender, options, directory)):
                        shown = (f"{key} = {report.number(value)}" for key, value in figures.items() if value)
                        click.echo(f"  {case}: {'; '.join(shown)}")
                        yield result(case=case, figures=figures)
            except GeneratorError as error:
                click.secho(f"  {error}", fg="red")
                yield result(case="aborted", figures={"aborted": 1})


@click.command(context_settings={"show_default": True})
@click.option(
    "--scenario",
    "scenarios",
    multiple=True,
    default=("saturation", "realistic", "fan-out", "idle"),
    type=click.Choice(list(SCENARIOS)),
    help="Scenario to run. Only kvraft takes part in offline, offline-channel and reconnect.",
)
@click.option(
    "--contender",
    "keys",
    multiple=True,
    default=[each.key for each in CONTENDERS if each.is_peer or each.key in ("device", "rest")],
    type=click.Choice([each.key for each in CONTENDERS]),
    help="Contender to measure. kvraft has four: its device protocol, the same with a 20 ms authorization "
    "hook without or with cached approvals, and REST with /v1/socket.",
)
@click.option(
    "--before",
    "other",
    type=click.Path(exists=True, dir_okay=False),
    help="The `kvraft` command of another installation, whose device protocol is a further contender.",
)
@click.option(
    "--rounds",
    type=_COUNT,
    help="Number of rounds.  [default: 5 at saturation, else 1]",
)
@click.option("--seconds", default=10.0, type=_POSITIVE, help="Measured time, after a warm-up of a quarter.")
@click.option("--users", default=500, type=_USERS, help="Users who chat.")
@click.option("--in-flight", default=100, type=_COUNT, help="Messages in flight at saturation.")
@click.option("--delivery-receipts", is_flag=True, help="Also request a delivery receipt from kvraft.")
@click.option("--workers", default=1, type=_COUNT, help="Worker processes of each kvraft gateway.")
@click.option("--pids", is_flag=True, help="Print the PIDs before each measurement, for a profiler.")
@click.option(
    "--waiting",
    default=DEEP_QUEUE_MESSAGES,
    type=click.IntRange(0),
    help="offline: messages in the queue of each offline device at the start.",
)
@click.option(
    "--members",
    multiple=True,
    default=(250, 500, 1_000),
    type=click.IntRange(2, MEMBERS_MAX),
    help="fan-out: size of a group, including the sender.",
)
@click.option("--online-subscribers", default=10_000, type=_CHANNEL_SIZE, help="channel: its size.")
@click.option(
    "--offline-subscribers",
    multiple=True,
    default=(10_000, CHANNEL_MEMBERS_MAX),
    type=_CHANNEL_SIZE,
    help="offline-channel: its sizes.",
)
@click.option("--idle-devices", default=(500, 2_000), type=(_COUNT, _COUNT), help="idle: two device counts.")
@click.option("--idle-seconds", default=45.0, type=_POSITIVE, help="idle: measured time at each count.")
@click.option("--reconnecting", default=10_000, type=_USERS, help="reconnect: devices of the killed gateway.")
@click.option("--reconnect-seconds", default=300.0, type=_POSITIVE, help="reconnect: time limit.")
@click.option(
    "--generator",
    default=".venv/peers/chat",
    type=click.Path(exists=True, dir_okay=False, resolve_path=True, path_type=Path),
    help="The program built from bench/generator/chat.",
)
@click.option(
    "--to",
    "directory",
    default="dist/chat",
    type=click.Path(file_okay=False, path_type=Path),
    help="Directory for each scenario's tables and rounds.",
)
def main(
    *,
    scenarios: Sequence[str],
    keys: Sequence[str],
    other: str | None,
    rounds: int | None,
    directory: Path,
    **fields: Any,
) -> None:
    """Measure users who chat through kvraft's gateway and through other systems."""
    # Raise an exception, as Ctrl-C does, so that the servers are stopped.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(128 + signal.SIGTERM))
    options, installed, has_failed = Options(**fields), list(_installed(keys)), False
    installed += [before(other)] if other else []
    if len(set(options.idle_devices)) == 1:
        raise click.UsageError("--idle-devices needs two different counts")
    descriptors.raise_limit()
    directory.mkdir(parents=True, exist_ok=True)
    for name in scenarios:
        scenario = SCENARIOS[name]
        if not (contenders := list(filter(scenario.admits, installed))):
            raise click.UsageError(f"none of the selected contenders can run {name}")
        results = list(_rounds(name, rounds or scenario.rounds, contenders, options))
        bases = [each.key for each in contenders if each.is_peer or each.key == BEFORE]
        bases = bases or ["device"]
        tables = report.tables(results, scenario.compared, bases)
        document = f"## {name}\n\n{machine()}\n\n{tables}\n"
        record = {"machine": machine(), "options": asdict(options), "results": list(map(asdict, results))}
        (directory / f"{name}.json").write_text(json.dumps(record, indent=1, default=str, ensure_ascii=False))
        (directory / f"{name}.md").write_text(document)
        click.echo(f"\n{document}")
        has_failed |= any(each.has_failed for each in results)
    if has_failed:
        raise click.ClickException("a round was aborted or failed its verification")


if __name__ == "__main__":
    main()
