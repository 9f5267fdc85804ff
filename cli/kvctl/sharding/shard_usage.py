"""Reads the size and load of shards, for plans and for `kvctl shard status`."""

from __future__ import annotations

import math
from collections.abc import Sequence
from dataclasses import asdict
from typing import Any

from kvctl import library
from kvctl.failure import refuse
from kvctl.printing.output import Columns, Table, warn
from kvctl.sharding.weighted_plan import Measure, Weights
from kvraft.api.shards import SHARDS
from kvraft.api.units import size_text

MEASURES = {
    "bytes": Measure("SIZE", "size_bytes", lambda value: size_text(round(value)), "", negligible=1 << 20),
    "load": Measure("COMMANDS/S", "commands_per_second", "{:,.1f}".format, " commands/s", negligible=10),
}


def weights(client: library.SyncClient, shard_map: library.ShardMap, by: str, period_s: float) -> Weights:
    """Reads the figures of every cell. Raises Failure if a plan cannot rely on them."""
    usages = [client.cells.usage(cell.cell_id) for cell in shard_map.live_cells]
    for usage in usages:
        if tuple(each.shard for each in usage.shards) != shard_map.shards_of(usage.cell_id):
            refuse(f"the shards of cell {usage.cell_id} have just changed; try again", "MOVING")
        if usage.is_counting:
            refuse(
                f"cell {usage.cell_id} is still measuring its data after an upgrade; try again later",
                "NOT_MEASURED",
            )
    measured_s, cell_id = min((each.period_s, usage.cell_id) for usage in usages for each in usage.shards)
    if by == "load" and measured_s < period_s:
        refuse(
            f"the load of cell {cell_id} has been measured for only {int(measured_s)} s, since a move or a "
            f"restart; try again in {math.ceil(period_s - measured_s)} s",
            "NOT_MEASURED",
        )
    measure = MEASURES[by]
    found = {each.shard: each for usage in usages for each in usage.shards}
    return Weights(
        measure,
        shards=[getattr(found[shard], measure.field) for shard in range(SHARDS)],
        fixed={
            each.cell_id: each.other_bytes if by == "bytes" else each.other_commands_per_second
            for each in usages
        },
        sizes=[found[shard].size_bytes for shard in range(SHARDS)],
        available={each.cell_id: each.available_bytes for each in usages},
    )


def available(client: library.SyncClient, cells: Sequence[library.CellStatus]) -> list[library.CellUsage]:
    """Returns the figures of the cells that can report them."""
    usages = []
    for cell_id in (each.cell.cell_id for each in cells if not each.error):
        try:
            usages.append(client.cells.usage(cell_id))
        except library.KvraftError as error:
            warn(f"cannot read the size and load of cell {cell_id} ({error.reason})")
    return usages


def report(
    shard_map: library.ShardMap, usages: Sequence[library.CellUsage], top: int | None, by: str
) -> tuple[dict[str, object], list[str | Table[Any]]]:
    """Returns the figures of the cells, and of the `top` shards, as JSON fields and as text."""
    regions = {cell.cell_id: cell.region for cell in shard_map.cells}
    cells = [
        {
            "cell_id": usage.cell_id,
            "region": regions.get(usage.cell_id, ""),
            "size_bytes": usage.size_bytes,
            "available_bytes": usage.available_bytes,
            "commands_per_second": usage.commands_per_second,
            "period_s": min((each.period_s for each in usage.shards), default=None),
        }
        for usage in usages
    ]
    figures: Columns[dict[str, Any]] = {
        "CELL": lambda row: row["cell_id"],
        "SIZE": lambda row: size_text(row["size_bytes"]),
        "COMMANDS/S": lambda row: MEASURES["load"].text(row["commands_per_second"]),
        "PERIOD": lambda row: None if row["period_s"] is None else f"{int(row['period_s'])}s",
    }
    fields: dict[str, object] = {"cells": cells}
    columns = {**figures, "AVAILABLE": lambda row: size_text(row["available_bytes"])}
    if any(regions.values()):
        columns["REGION"] = lambda row: row["region"]
    text: list[str | Table[Any]] = ["", Table(columns, cells)] if cells else []
    if top is not None:
        shards = [{"cell_id": usage.cell_id, **asdict(each)} for usage in usages for each in usage.shards]
        shards.sort(key=lambda row: (-row[MEASURES[by].field], row["shard"]))
        fields["shards"] = shards[:top]
        text += ["", Table({"SHARD": lambda row: row["shard"], **figures}, shards[:top])]
    return fields, text
