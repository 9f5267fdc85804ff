"""Checks the flags of `kvraft apply`, and turns its result into an exit code."""

from __future__ import annotations

from pathlib import Path

import click

from kvraft.commands.apply import applying
from kvraft.commands.apply.report import Report
from kvraft.commands.apply.site import FailedError, RefusedError
from kvraft.process import exit_codes
from kvraft.process.usage import refuse


def run(
    *,
    directory: Path,
    names: tuple[str, ...],
    wheels: Path | None,
    ssh_user: str | None,
    dry_run: bool,
    overwrite: bool,
    adopt_data: bool,
    accept_local_backups: bool,
    no_start: bool,
    timeout_s: int,
    uninstall: bool,
    delete_data: bool,
) -> None:
    """Exits unless it succeeds."""
    if delete_data and not uninstall:
        raise click.UsageError("--delete-data needs --uninstall")
    if uninstall and (wheels is not None or no_start):
        raise click.UsageError("--uninstall cannot be used with --wheels or --no-start")
    report = Report(is_dry_run=dry_run)
    request = applying.Request(
        directory=directory.resolve(),
        names=names,
        ssh_user=ssh_user,
        overwrites=overwrite,
        adopts_data=adopt_data,
        accepts_local_backups=accept_local_backups,
    )
    try:
        if uninstall:
            applying.uninstall(request, report, deletes_data=delete_data)
        else:
            applying.install(request, report, wheels, timeout_s=None if no_start else timeout_s)
    except (RefusedError, ValueError, OSError) as error:
        refuse(f"{error}\nNo service was changed.")
    except FailedError as error:
        advice = "The remaining changes were not made. Correct the cause, and run this command again."
        refuse(f"{error}\n{advice}", exit_codes.UNEXPECTED)
    if not report.has_changes:
        click.echo("Nothing to change.")
    elif dry_run:
        click.echo("This was a dry run: nothing was changed.")
    elif uninstall:
        click.echo("The processes are uninstalled.")
    else:
        click.echo("Nothing was started." if no_start else "The processes are ready.")
