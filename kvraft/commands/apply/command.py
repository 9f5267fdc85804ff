"""`kvraft apply`"""

from __future__ import annotations

from pathlib import Path

import click

from kvraft.commands.apply.report import Report
from kvraft.process import exit_codes
from kvraft.process.usage import EXISTING_DIRECTORY, refuse


@click.command()
@click.argument("directory", metavar="DIR", type=EXISTING_DIRECTORY)
@click.argument("names", metavar="[NAME]...", nargs=-1)
@click.option(
    "--wheels",
    type=EXISTING_DIRECTORY,
    help="Install the wheels in this directory, such as dist. They are kept in DIR/wheels for later runs.",
)
@click.option("--ssh-user", metavar="USER", help="The user on the machines (default: as for ssh).")
@click.option("--dry-run", is_flag=True, help="Print the changes, and make none.")
@click.option(
    "--overwrite",
    is_flag=True,
    help="Replace files that were edited on a machine. Their copies stay there, in /etc/kvraft/replaced.",
)
@click.option("--no-start", is_flag=True, help="Start and restart nothing, as before a restore.")
@click.option(
    "--timeout",
    "timeout_s",
    type=click.IntRange(1),
    default=300,
    show_default=True,
    metavar="SECONDS",
    help="Maximum time for each process to become ready.",
)
@click.option("--uninstall", is_flag=True, help="Stop the processes, and remove everything but their data.")
@click.option(
    "--delete-data",
    is_flag=True,
    help="With --uninstall: also delete the nodes' data. Backups and a shared media store stay.",
)
def apply(
    *,
    directory: Path,
    names: tuple[str, ...],
    wheels: Path | None,
    ssh_user: str | None,
    dry_run: bool,
    overwrite: bool,
    no_start: bool,
    timeout_s: int,
    uninstall: bool,
    delete_data: bool,
) -> None:
    """Install, change or upgrade a deployment on its machines.

    Brings the machines to the state of DIR, which `kvraft init` has written: the software, configuration,
    secrets, endpoints and systemd units. It restarts only what has changed, one node at a time, and waits
    until each is ready. A NAME, such as node2, gateway or cell1, limits it to that subdirectory.

    The machines need SSH access as root or with passwordless sudo. The exit code is 2 if a prerequisite is
    missing and no service was changed, and 1 if a later step has failed. Run it again to continue.

    \b
    kvraft apply chat --wheels dist
    kvraft apply chat --dry-run
    kvraft apply chat gateway
    kvraft apply chat node3 --uninstall --delete-data
    """
    from kvraft.commands.apply import applying  # it imports the cryptography libraries
    from kvraft.commands.apply.site import FailedError, RefusedError

    if delete_data and not uninstall:
        raise click.UsageError("--delete-data needs --uninstall")
    if uninstall and (wheels is not None or no_start):
        raise click.UsageError("--uninstall cannot be used with --wheels or --no-start")
    report = Report(is_dry_run=dry_run)
    request = applying.Request(
        directory=directory.resolve(), names=names, ssh_user=ssh_user, overwrites=overwrite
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
