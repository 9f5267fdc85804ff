"""Runs shard moves: queues them, shows their progress, and stops when the cluster is unhealthy."""

from __future__ import annotations

import time
from collections.abc import Sequence
from contextlib import ExitStack
from typing import NoReturn

import click

from kvctl import library
from kvctl.arguments.options import combined
from kvctl.exit_codes import ExitCode
from kvctl.failure import Failure
from kvctl.printing.output import show
from kvctl.printing.progress import bar
from kvctl.settings import Settings
from kvctl.sharding.cells import connect_cell
from kvctl.sharding.shard_plan import MOVE_SHARDS, PlannedMove, moves_to, shards_text
from kvraft.api.shards import MOVE_SHARDS_MAX

POLL_S = 0.05
HEALTH_S = 2.0
"""Interval between health checks."""
SPACE_ALARMS = ("space-low", "no-space")

move_shards_option = click.option(
    "--shards-per-move",
    "move_shards",
    type=click.IntRange(1, MOVE_SHARDS_MAX),
    default=MOVE_SHARDS,
    show_default=True,
    metavar="N",
    help="Maximum number of shards in one move. They are paused together.",
)
safety_options = combined(
    click.option(
        "--max-retries",
        type=click.IntRange(0, 1_000),
        default=5,
        show_default=True,
        metavar="N",
        help="Stop when a move has been restarted more than N times.",
    ),
    click.option(
        "--ignore-alarms", is_flag=True, help="Move shards even if a cell has an alarm or is unreachable."
    ),
)


class Mover:
    """Applies moves, with at most one queued for each source, so that an interrupted run stops soon."""

    def __init__(
        self, settings: Settings, client: library.SyncClient, *, max_retries: int, ignore_alarms: bool
    ) -> None:
        self._settings = settings
        self._client = client
        self._max_retries = max_retries
        self._ignore_alarms = ignore_alarms
        self._connections = ExitStack()
        self._clients: dict[library.Cell, library.SyncClient] = {}
        self._checked_s = float("-inf")
        self._has_changed = False

    def __enter__(self) -> Mover:
        return self

    def __exit__(self, *_: object) -> None:
        """Closes the cells' connections. They do not get the error, or they would blame their endpoints."""
        self._connections.close()

    def check_health(self, shard_map: library.ShardMap, moves: Sequence[PlannedMove]) -> None:
        """Raises Failure if a cell is unreachable or has an alarm. Does nothing if it ran recently.

        A space alarm counts only in a cell that the remaining moves may grow."""
        if self._ignore_alarms or time.monotonic() - self._checked_s < HEALTH_S:
            return
        statuses = self._client.cells.list()
        growing = _growing(shard_map, moves)
        for status in statuses:
            ignored = () if status.cell.cell_id in growing else SPACE_ALARMS
            problem = f"is unreachable: {status.error}" if status.error else self._alarm(status.cell, ignored)
            if problem:
                advice = "Resolve it, or pass --ignore-alarms"
                self._stop(f"cell {status.cell.cell_id} {problem.rstrip('.')}. {advice}", "UNHEALTHY")
        self._checked_s = time.monotonic()

    def run(self, moves: Sequence[PlannedMove], *, ignore_regions: bool = False) -> None:
        """Returns when every shard is at its destination, and prints a summary. Raises Failure."""
        destinations = {shard: move.destination for move in moves for shard in move.shards}
        shard_map = self._client.cells.shard_map()
        total = _left(shard_map, destinations)
        queued: set[int] = set()
        with bar("moving", lambda: total) as tell:
            while (left := _left(shard_map, destinations)) or _running(shard_map, destinations):
                tell(total - left, f"{total - left:,} of {total:,} shards")
                self._check_moves(shard_map, destinations, queued)
                self.check_health(shard_map, moves)
                for move in _next_moves(shard_map, moves):
                    self._client.cells.move(
                        move.first_shard, move.destination, move.shard_count, ignore_region=ignore_regions
                    )
                    self._has_changed = True
                    queued.update(move.shards)
                time.sleep(POLL_S)
                shard_map = self._client.cells.shard_map()
        summary = {"moved_shards": total, "skipped_shards": len(destinations) - total}
        skipped = f"; {len(destinations) - total:,} had already moved" if total < len(destinations) else ""
        show(self._settings, summary, f"moved {total:,} shard{'' if total == 1 else 's'}{skipped}")

    def _check_moves(
        self, shard_map: library.ShardMap, destinations: dict[int, int], queued: set[int]
    ) -> None:
        moving = {shard for move in shard_map.moves for shard in move.shards}
        for shard in sorted(queued - moving):
            if shard_map.owners[shard] != destinations[shard]:
                cause = f"by an operator, or because cell {destinations[shard]} has too little space"
                self._stop(f"the move of shard {shard} was aborted {cause}", "MOVE_ABORTED")
        sources = {shard_map.owners[shard] for shard in destinations}
        for move in shard_map.moves:
            if move.retries > self._max_retries and move.source in sources:
                self._stop(
                    f"the move of {shards_text(move.shards)} to cell {move.destination} has been restarted "
                    f"{move.retries} times. See the log of the leader of cell {move.source}; cancel the move "
                    f"with 'kvctl shard abort {move.first_shard}'",
                    "MOVE_RETRYING",
                )
            if move.destination == destinations.get(move.first_shard):
                queued.update(destinations.keys() & set(move.shards))

    def _alarm(self, cell: library.Cell, ignored: Sequence[str]) -> str:
        if cell not in self._clients:
            self._clients[cell] = self._connections.enter_context(connect_cell(self._settings, cell))
        try:
            alarms = self._clients[cell].cluster.alarms()
        except library.KvraftError as error:
            return f"may have alarms, but they cannot be read from here: {error}"
        alarm = next((each for each in alarms if not each.advisory and each.kind not in ignored), None)
        return f"has the alarm {alarm.kind} on node {alarm.member_id}: {alarm.message}" if alarm else ""

    def _stop(self, problem: str, reason: str) -> NoReturn:
        outcome = (
            "Queued moves continue; run the command again to resume"
            if self._has_changed
            else "No move was started"
        )
        applied = "unknown" if self._has_changed else "no"
        raise Failure(f"{problem}. {outcome}.", exit_code=ExitCode.NOT_FOUND, reason=reason, applied=applied)


def _left(shard_map: library.ShardMap, destinations: dict[int, int]) -> int:
    return sum(shard_map.owners[shard] != cell_id for shard, cell_id in destinations.items())


def _growing(shard_map: library.ShardMap, moves: Sequence[PlannedMove]) -> set[int]:
    """Returns the destinations of the remaining moves."""
    pairs = {(shard_map.owners[shard], move.destination) for move in moves for shard in move.shards}
    return {destination for source, destination in pairs if source != destination}


def _running(shard_map: library.ShardMap, destinations: dict[int, int]) -> bool:
    return any(shard in destinations for move in shard_map.moves for shard in move.shards)


def _next_moves(shard_map: library.ShardMap, moves: Sequence[PlannedMove]) -> list[PlannedMove]:
    """Returns the next move of each idle source. Shards of a planned move may have moved separately."""
    busy = {move.source for move in shard_map.moves}
    moving = {shard for move in shard_map.moves for shard in move.shards}
    found = []
    for planned in moves:
        left = {
            shard: planned.destination
            for shard in planned.shards
            if shard_map.owners[shard] != planned.destination
        }
        if left and moving.isdisjoint(left) and shard_map.owners[min(left)] not in busy:
            found.append(moves_to(shard_map.owners, left, MOVE_SHARDS_MAX)[0])
            busy.add(found[-1].source)
    return found
