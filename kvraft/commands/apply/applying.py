"""The steps of one run. Its functions raise RefusedError, ValueError and OSError before they have changed a
service, and FailedError afterward."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

from kvraft.commands.apply import targets
from kvraft.commands.apply.prerequisites import Prerequisites
from kvraft.commands.apply.removal import Removal
from kvraft.commands.apply.report import Report, line
from kvraft.commands.apply.rollout import Rollout
from kvraft.commands.apply.site import FailedError, Site, changing
from kvraft.commands.apply.wheels import Wheels
from kvraft.commands.init.additions import Existing
from kvraft.commands.init.deployment import WHEELS
from kvraft.tls.authority import edit_file


@dataclass(frozen=True, slots=True, kw_only=True)
class Request:
    """The options of one run."""

    directory: Path
    """Absolute."""
    names: Sequence[str] = ()
    ssh_user: str | None = None
    overwrites: bool = False
    adopts_data: bool = False
    accepts_local_backups: bool = False


def install(request: Request, report: Report, source: Path | None, *, timeout_s: float | None) -> None:
    """Installs the wheels in `source`, or those of the last run. Without a timeout, it starts nothing."""
    existing, store = Existing(request.directory, None), request.directory / WHEELS
    software = Wheels.read(source or store)
    every = targets.Reader(existing, request.ssh_user, [software, *_stored(store)]).targets()
    with Site(report, overwrites=request.overwrites, adopts_data=request.adopts_data) as site:
        site.connect(every, targets.select(every, request.names, request.directory))
        prerequisites = Prerequisites(site, software, report)
        prerequisites.check(
            may_downgrade=source is not None,
            starts=timeout_s is not None,
            accepts_local_backups=request.accepts_local_backups,
        )
        with changing("workstation"):
            if not software.are_in(store):
                if not report.is_dry_run:
                    software.store(store)
                report.change("workstation", "store", f"the wheels of {software.version} in {store}")
            _update_env_files(existing, report)
            outdated = existing.outdated_env_files()
        rollout = Rollout(site, software.build, report, timeout_s or 0)
        if timeout_s is None:
            rollout.install()
        else:
            rollout.run()
    if outdated:  # only now, so that a file on the workstation delays no repair of the cluster
        raise FailedError("\n".join(line("workstation", each) for each in outdated))


def uninstall(request: Request, report: Report, *, deletes_data: bool) -> None:
    """Removes the processes from their machines."""
    every = targets.Reader(Existing(request.directory, None), request.ssh_user, []).targets()
    with Site(report, overwrites=request.overwrites, adopts_data=request.adopts_data) as site:
        site.connect(every, targets.select(every, request.names, request.directory))
        removal = Removal(site, report, deletes_data=deletes_data)
        removal.check()
        removal.run()


def _stored(store: Path) -> list[Wheels]:
    with suppress(ValueError):  # it has none yet, or they are about to be replaced
        return [Wheels.read(store)]
    return []


def _update_env_files(existing: Existing, report: Report) -> None:
    if not report.is_dry_run:
        existing.remember_addresses()
    for file, text in existing.endpoint_updates().items():
        if not report.is_dry_run:
            edit_file(file, text.encode())
        report.change("workstation", "update", str(file))
