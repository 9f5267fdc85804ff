"""kvctl policy"""

from __future__ import annotations

from dataclasses import asdict, astuple
from typing import Any

import click

from kvctl import library
from kvctl.cluster.connection import connect
from kvctl.exit_codes import ExitCode
from kvctl.failure import Failure, confirm
from kvctl.groups import CommandGroup
from kvctl.printing.output import show
from kvctl.settings import Command, Settings
from kvctl.sharding.cells import each_cell
from kvraft.api.units import size_text


@click.group(cls=CommandGroup)
def policy() -> None:
    """Manage the lifetime policy of files and messages.

    Under the standard policy, files, queued copies and dead letters end with their message. A cluster that
    was upgraded or restored from 0.3.0 or earlier has the legacy policy, which keeps that release's results.

    \b
    kvctl policy show
    kvctl policy set standard --dry-run
    """


@policy.command("show", cls=Command)
def show_(settings: Settings) -> None:
    """Show the cluster's lifetime policy.

    \b
    kvctl policy show
    """
    with connect(settings) as client:
        found = client.admin.lifetime_policy()
    show(settings, found, found.policy.value)


@policy.command("set", cls=Command)
@click.argument("name", type=click.Choice(["standard", "legacy"]))
@click.option("--no-quotas", is_flag=True, help="Also disable all quotas.")
@click.option("--dry-run", is_flag=True, help="Only show what would be deleted.")
@click.option("--yes", is_flag=True, help="Do not ask for confirmation.")
def set_(settings: Settings, *, name: str, no_quotas: bool, dry_run: bool, yes: bool) -> None:
    """Change the cluster's lifetime policy.

    Changing to the standard policy permanently deletes data. The command first shows how much, in all cells,
    and asks for confirmation.

    \b
    kvctl policy set standard --yes
    kvctl policy set legacy --no-quotas
    """
    with connect(settings) as client:
        current = client.admin.lifetime_policy().policy.value
        is_deleting = (current, name) == ("legacy", "standard")
        preview = _preview(settings, client) if is_deleting else None
        counts = {} if preview is None else asdict(preview)
        summary = "Nothing is deleted." if preview is None else _summary(preview)
        quotas = "\nAll quotas would be disabled." * no_quotas
        if dry_run:
            show(settings, {"policy": current, **counts}, summary + quotas)
            return
        if preview is not None:
            click.echo(summary, err=True)
            if not yes and not _confirms():
                raise Failure(
                    "nothing was changed; confirm, or pass --yes",
                    exit_code=ExitCode.USAGE,
                    reason="NOT_CONFIRMED",
                )
        client.admin.update_lifetime_policy(library.LifetimePolicy(name))
        if no_quotas:
            zeros: dict[str, Any] = dict.fromkeys(asdict(client.admin.quotas().quotas), 0)
            client.admin.update_quotas(**zeros)
    show(
        settings,
        {"policy": name, **counts},
        f"the lifetime policy is {name}" + ", and quotas are disabled" * no_quotas,
    )


def _confirms() -> bool:
    try:
        return confirm("Change to the standard policy?")
    except click.Abort as abort:
        if isinstance(abort.__context__, EOFError):
            return False
        raise


def _preview(settings: Settings, client: library.SyncClient) -> library.LifetimePolicyPreview:
    cells = [astuple(own.admin.preview_lifetime_policy()) for _, own in each_cell(settings, client)]
    return library.LifetimePolicyPreview(*map(sum, zip(*cells, strict=True)))


def _summary(preview: library.LifetimePolicyPreview) -> str:
    return (
        "The standard policy deletes:\n"
        f"  dead letters whose message has expired: {preview.expired_dead_letters:,}\n"
        f"  other dead letters, when their message expires: {preview.other_dead_letters:,}\n"
        "  files, when their last message leaves the history or loses its group: "
        f"up to {preview.attached_files:,} ({size_text(preview.attached_file_bytes)})\n"
        "Later messages also expire with their history's max_age, and their files with them."
    )
