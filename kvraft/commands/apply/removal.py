"""`kvraft apply --uninstall`"""

from __future__ import annotations

from kvraft.commands.apply.agent import files, service, software, storage
from kvraft.commands.apply.cell import id_of, obstacle
from kvraft.commands.apply.plan import Plan
from kvraft.commands.apply.report import Report
from kvraft.commands.apply.site import Site, changing
from kvraft.commands.apply.targets import NODE

_STORES = ("backup_directory", "backup_archive_store", "media_store")


class Removal:
    """Removes the selected processes. Their users stay, because they own data and backups."""

    def __init__(self, site: Site, report: Report, *, deletes_data: bool) -> None:
        self._site, self._report, self._deletes_data = site, report, deletes_data

    def check(self, *, overwrites: bool) -> None:
        """Raises RefusedError."""
        for plan in self._site.plans:
            self._site.check_edits(plan, list(plan.found))
            is_foreign = plan.has_data and not plan.is_installed and not plan.target.started_marker.exists()
            if self._deletes_data and is_foreign and not overwrites:
                problem = f"{plan.target.data_directory} has the data of another node; --overwrite deletes it"
                self._site.object_to(plan.target, problem)
        for cell in self._site.cells:
            leaving = [each for each in cell.plans if each in self._site.plans]
            if len(leaving) == len(cell.plans) or not any(each.state["is_running"] for each in leaving):
                continue
            leader = cell.leader_after_election()
            if leader is not None and (cause := obstacle(leader, list(map(id_of, leaving)), may_pause=False)):
                names = ", ".join(each.target.name for each in leaving)
                self._site.object_to(names, f"{cause}. Run `kvctl member remove` first")
        self._site.refuse_problems()

    def run(self) -> None:
        """Gateways and push workers go first. Raises FailedError."""
        for plan in reversed(self._site.plans):
            with changing(plan.target):
                self._remove_service(plan)
                if plan.target.kind is NODE:
                    self._settle_data(plan)
                self._remove_files(plan)
                self._remove_software(plan)

    def _remove_service(self, plan: Plan) -> None:
        unit = plan.target.kind.unit
        if plan.state["is_running"] or plan.state["is_enabled"] or plan.state["has_failed"]:
            if not self._report.is_dry_run:
                plan.call(service.disable, unit)
            self._report.change(plan.target, "stop", unit)

    def _settle_data(self, plan: Plan) -> None:
        target, is_dry_run = plan.target, self._report.is_dry_run
        if not self._deletes_data:
            if plan.has_data:
                if plan.is_installed and not is_dry_run:
                    target.started_marker.touch(mode=0o600)
                self._report.note(target, f"the data stays in {target.data_directory}")
            return
        stores = [str(target.settings[each]) for each in _STORES if target.settings.get(each)]
        if plan.has_data if is_dry_run else plan.call(storage.delete_data, target.data_directory, stores):
            self._report.change(target, "delete", f"the data in {target.data_directory}")
        if not is_dry_run:
            target.started_marker.unlink(missing_ok=True)

    def _remove_files(self, plan: Plan) -> None:
        paths = list(plan.found)
        self._site.save_edits(plan, paths)
        if not self._report.is_dry_run:
            plan.call(files.remove, [*paths, files.record_path(plan.target.kind.unit)])
            plan.call(service.reload_units)
        if paths:
            self._report.change(plan.target, "delete", "its unit, configuration and keys")

    def _remove_software(self, plan: Plan) -> None:
        """In a dry run, the units of the machine's other processes still exist."""
        if set(plan.call(service.installed_units)) - {plan.target.kind.unit}:
            return
        present = plan.call(software.inspect)
        if not self._report.is_dry_run:
            plan.call(software.uninstall)
        if present["prepared"]:
            self._report.change(plan.target, "delete", software.BUILDS)
        if present["version"] and not present["build"]:
            self._report.note(plan.target, f"{software.CURRENT} stays, because it was installed by hand")
