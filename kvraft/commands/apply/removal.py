"""`kvraft apply --uninstall`"""

from __future__ import annotations

from kvraft.commands.apply.agent import files, service, software, storage
from kvraft.commands.apply.cell import Cell, id_of
from kvraft.commands.apply.plan import Plan
from kvraft.commands.apply.report import Report
from kvraft.commands.apply.site import Site, changing
from kvraft.commands.apply.targets import NODE, directories_in
from kvraft.commands.init.deployment import STORAGE_KEYS


class Removal:
    """Removes the selected processes. Their users stay, because they own data and backups."""

    def __init__(self, site: Site, report: Report, *, deletes_data: bool) -> None:
        self._site, self._report, self._deletes_data = site, report, deletes_data

    def check(self) -> None:
        """Raises RefusedError."""
        for plan in self._site.plans:
            self._site.check_edits(plan, list(plan.found))
        for cell in self._site.cells:
            leaving = [each for each in cell.plans if each in self._site.plans]
            if problem := self._cell_problem(cell, leaving):
                self._site.object_to(", ".join(each.target.name for each in leaving), problem)
        self._site.refuse_problems()

    def _cell_problem(self, cell: Cell, leaving: list[Plan]) -> str | None:
        stops = any(each.state["is_running"] for each in leaving)
        deletes = self._deletes_data and any(each.has_data for each in leaving)
        if len(leaving) == cell.size:
            return (
                "the cell is running; first uninstall it without --delete-data" if stops and deletes else None
            )
        if not stops and not deletes:
            return None
        leader = cell.leader_after_election()
        if leader is None:
            return f"{cell.leader_problem}, so this may be the last copy of the cell's data"
        cause = cell.obstacle(leader, list(map(id_of, leaving)), may_pause=False)
        return cause and f"{cause}. Run `kvctl member remove` first"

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
        target, kept = plan.target, []
        if not self._deletes_data:
            if plan.has_data:
                self._report.note(target, f"the data stays in {target.data_directory}")
            return
        if not self._report.is_dry_run:
            installed = {key: plan.installed_setting(key) for key in STORAGE_KEYS}
            stores = [*directories_in(target.settings), *directories_in(installed)]
            kept = plan.call(storage.delete_data, target.data_directory, stores)
            if any(
                cell.size == len(set(cell.plans) & set(self._site.plans))
                for cell in self._site.cells
                if plan in cell.plans
            ):
                target.new_marker.touch(mode=0o600)  # the whole cell may begin again
        if plan.has_data:
            self._report.change(target, "delete", f"the data in {target.data_directory}")
        if kept:
            self._report.note(target, f"{target.data_directory} still has {', '.join(kept)}")

    def _remove_files(self, plan: Plan) -> None:
        """While the data stays, so does a record of whose it is."""
        target, unit, paths = plan.target, plan.target.kind.unit, list(plan.found)
        self._site.save_edits(plan, paths)
        if not self._report.is_dry_run:
            plan.call(files.remove, paths)
            if plan.has_data and not self._deletes_data:
                record = files.Record(identity=target.identity, digests={}, running="")
                plan.call(files.write_record, unit, record)
            else:
                plan.call(files.remove, [files.record_path(unit)])
            plan.call(service.reload_unit, unit, is_written=bool(paths))
            target.machine_file.unlink(missing_ok=True)
        if paths:
            self._report.change(target, "delete", "its unit, configuration and keys")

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
