"""Prints the size of a user over a year, and the costs of an aged state at two sizes."""

from __future__ import annotations

import contextlib
import tempfile
from collections import defaultdict
from itertools import chain
from pathlib import Path

import click

from bench.year import copies, village
from bench.year.costs import Site
from kvraft.process.heap import collect_rarely
from kvraft.storage.chunks import Rows
from kvraft.storage.state import FIRST_GENERATION, open_state

START_MS = 1_800_000_000_000
ABSENT_AFTER_S = 7 * 86_400
"""The policy for absent devices that docs/operating/capacity.md assumes."""


def age(
    days: int,
    *,
    has_absent_devices: bool = True,
    absent_after_s: int = ABSENT_AFTER_S,
    start_ms: int = START_MS,
) -> tuple[Rows, list[float]]:
    """Returns the rows of a village, and each day's kB of pages per user."""
    with (
        tempfile.TemporaryDirectory() as scratch,
        contextlib.closing(open_state(Path(scratch), FIRST_GENERATION)) as state,
    ):
        replica, sizes = village.Replica(state, start_ms), [0.0]
        village.found(replica, has_absent_devices=has_absent_devices, absent_after_s=absent_after_s)
        village.set_push_tokens(replica, 1)
        chat = village.Chat(replica)
        for _ in range(days):
            for _ in range(24):
                chat.run(3_600)
            state.flush_now()
            sizes.append(state.usage.rows_bytes / village.USERS / 1e3)
        chat.stop()
        village.remove_push_tokens(replica)
        return list(state.scan(b"", None)), sizes


@click.command(help=__doc__)
@click.option("--days", type=click.IntRange(1), default=366, show_default=True, help="Last day of the sizes.")
@click.option("--day", type=click.IntRange(1), default=37, show_default=True, help="Age of the large states.")
@click.option(
    "--villages",
    type=click.IntRange(1),
    default=20,
    show_default=True,
    help="Of 21 users, in the smaller state. The other is 10 times as large. TMPDIR must be on a disk.",
)
def main(days: int, day: int, villages: int) -> None:
    collect_rarely()
    shown = sorted({min(each, days) for each in (7, day, days)})
    print(f"{'kB per user':60}", *(f"{f'day {each}':>10}" for each in shown))
    for label, last_day, has_absent_devices, after_s in (
        ("with the policy for absent devices", days, True, ABSENT_AFTER_S),
        ("without the policy for absent devices", day, True, 0),
        ("without absent devices", day, False, ABSENT_AFTER_S),
    ):
        _, sizes = age(last_day, has_absent_devices=has_absent_devices, absent_after_s=after_s)
        print(f"{label:60}", *(f"{sizes[each]:10,.0f}" for each in shown if each <= last_day), flush=True)
    rows, counts = age(day)[0], (villages, 10 * villages)
    table = defaultdict[str, dict[int, float]](dict)
    for count in counts:
        with tempfile.TemporaryDirectory() as scratch:
            site = Site(copies.store(copies.multiplied(rows, count), Path(scratch, "state")), count)
            for label, value in chain(site.messages(), site.slow_backup(), site.kinds(), site.jobs()):
                table[label][count] = value
    print(f"\n{f'day {day}, at 23 messages/s; villages:':60}", *(f"{count:10}" for count in counts))
    for label, values in table.items():
        print(f"{label:60}", *(f"{values.get(count, 0):10,.2f}" for count in counts))


if __name__ == "__main__":
    main()
