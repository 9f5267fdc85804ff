"""kvctl upgrade"""

from __future__ import annotations

import click

from kvctl import library
from kvctl.cluster.connection import connect
from kvctl.groups import CommandGroup
from kvctl.printing.objects import fields_of
from kvctl.printing.output import Columns, Table, show
from kvctl.settings import Command, Settings

_COLUMNS: Columns[library.Member] = {
    "ID": lambda each: each.id,
    "VERSION": lambda each: each.version or "unknown",
    "LEVELS": lambda each: _levels(each.feature_level_min, each.feature_level_max),
    "CLIENTS": lambda each: each.client_address,
}


def _levels(lowest: int, highest: int) -> object:
    return f"{lowest} to {highest}" if lowest != highest else highest or None


def _summary(result: library.FinalizeUpgradeResult, *, dry_run: bool) -> str:
    if result.feature_level == result.previous_level:
        return f"the cluster is at feature level {result.feature_level}: nothing to finalize"
    verb = "would raise" if dry_run else "raised"
    return f"{verb} the feature level from {result.previous_level} to {result.feature_level}"


@click.group(cls=CommandGroup)
def upgrade() -> None:
    """Show node versions and finalize a rolling upgrade.

    Upgrade the nodes one at a time while the cluster stays available. Until the upgrade is finalized, new
    features are disabled and any node can be rolled back.

    \b
    kvctl upgrade status
    kvctl upgrade finalize --dry-run
    """


@upgrade.command(cls=Command)
def status(settings: Settings) -> None:
    """Show the nodes' versions, and preview finalization.

    LEVELS is the range of feature levels that a node supports. The cluster runs at a level that all members
    support. In a sharded cluster the table lists one cell, and the preview covers all cells.

    \b
    kvctl upgrade status
    kvctl upgrade status -o json | jq -r '.members[] | "\\(.id) \\(.version)"'
    """
    with connect(settings) as client:
        found = client.cluster.status()
        finalize: dict[str, object]
        try:
            result = client.cluster.finalize_upgrade(dry_run=True)
            finalize, summary = {"feature_level": result.feature_level}, _summary(result, dry_run=True)
        except library.KvraftError as error:
            finalize, summary = {"reason": error.reason, "message": str(error)}, f"refused: {error}"
    answer = {
        "feature_level": found.feature_level,
        "members": list(map(fields_of, found.members)),
        "finalize": finalize,
    }
    level = f"the cluster is at feature level {found.feature_level}"
    show(settings, answer, Table(_COLUMNS, found.members), level, f"finalize: {summary}")


@upgrade.command(cls=Command)
@click.option("--dry-run", is_flag=True, help="Show the resulting feature level without changing it.")
def finalize(settings: Settings, *, dry_run: bool) -> None:
    """Raise the feature level to complete an upgrade.

    This is irreversible: nodes with the old version can no longer start. The request is rejected while any
    member runs the old version. In a sharded cluster it raises all cells, which must be available.

    \b
    kvctl upgrade finalize --dry-run
    kvctl upgrade finalize
    """
    with connect(settings) as client:
        result = client.cluster.finalize_upgrade(dry_run=dry_run)
    show(settings, result, _summary(result, dry_run=dry_run))
