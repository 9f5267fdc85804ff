"""Installs and restarts the processes in an order that keeps the cluster serving."""

from __future__ import annotations

from kvraft.api import text_files
from kvraft.api.invitation import Invitation
from kvraft.commands.apply import readiness
from kvraft.commands.apply.agent import files, permissions, service, software, storage
from kvraft.commands.apply.agent.node_status import Status
from kvraft.commands.apply.cell import Cell, id_of, is_serving
from kvraft.commands.apply.plan import Plan
from kvraft.commands.apply.report import Report
from kvraft.commands.apply.site import Site, changing
from kvraft.commands.apply.targets import DATA_DIRECTORY, GATEWAY, NODE
from kvraft.commands.init.deployment import INITIAL_AUTH
from kvraft.tls.authority import edit_file

_INITIAL_AUTH = f"{files.ETC}/{INITIAL_AUTH}"


class Rollout:
    """Its methods raise FailedError at the first process that fails, and leave the others as they are."""

    def __init__(self, site: Site, build: str, report: Report, timeout_s: float) -> None:
        self._site, self._build, self._report, self._timeout_s = site, build, report, timeout_s

    def install(self) -> None:
        """Starts and restarts nothing."""
        for plan in self._site.plans:
            with changing(plan.target):
                self._write_files(plan)
                self._switch(plan)
                if not plan.state["is_running"]:
                    self._record(plan, plan.fingerprint(self._build))

    def run(self) -> None:
        """Updates the cells, and then the gateways and push workers."""
        for cell in self._site.cells:
            self._update_cell(cell)
            self._delete_initial_auth(cell)
        clients = [each for each in self._site.plans if each.target.kind is not NODE]
        if len(clients) > 1 and any(each.needs_restart(self._build) for each in clients):
            clients.sort(key=readiness.is_client_ready)  # a bad change must not reach the last working one
        for plan in clients:
            with changing(plan.target):
                self._update(plan)
                if not self._report.is_dry_run:
                    readiness.wait_for_client(plan, self._timeout_s)
                    self._pin_machine(plan)
        for plan in () if self._report.is_dry_run else self._site.plans:
            with changing(plan.target):
                plan.call(software.remove_unused)
        for cell in self._site.cells:
            leader = cell.leader()
            for alarm in leader["alarms"] if leader else ():
                self._report.warn("cluster", alarm)

    def _update_cell(self, cell: Cell) -> None:
        """Nodes that are not serving go first, and together, because they may need each other for a majority.
        The others follow one at a time. The leader is last, so that leadership moves once."""
        selected = [each for each in cell.plans if each in self._site.plans]
        for plan in selected:
            with changing(plan.target):
                plan.refresh_state()
        leader = cell.leader_after_election()
        down = [each for each in cell.idle(leader) if each in selected]
        for plan in down:
            with changing(plan.target):
                self._update(plan)
        for plan in down:
            self._wait_for_node(plan, cell)
        serving = [each for each in selected if each not in down]
        for plan in sorted(serving, key=lambda each: leader is not None and id_of(each) == leader["id"]):
            restarts = plan.needs_restart(self._build)
            with changing(plan.target):
                if restarts and not self._report.is_dry_run:
                    readiness.wait_until_dispensable(plan, cell, self._timeout_s)
                self._update(plan)
            self._wait_for_node(plan, cell, None if restarts else leader)

    def _delete_initial_auth(self, cell: Cell) -> None:
        """Once it has been applied, the file could only bring revoked tokens back after an empty start."""
        plans = [
            each for each in cell.plans if each in self._site.plans and _INITIAL_AUTH in each.target.files
        ]
        is_new, is_dry_run = not any(each.has_data for each in cell.plans), self._report.is_dry_run
        if not plans or not ((is_new and is_dry_run) or cell.has_auth(is_new=is_new)):
            return
        for plan in plans:
            source = plan.target.directory / INITIAL_AUTH
            with changing(plan.target):
                if not is_dry_run:
                    plan.call(files.remove, [_INITIAL_AUTH])
                    source.unlink()
                    plan.forget(_INITIAL_AUTH)
                    self._record(plan, plan.fingerprint(self._build))
                self._report.change(plan.target, "delete", f"the used {source} and {_INITIAL_AUTH}")

    def _wait_for_node(self, plan: Plan, cell: Cell, leader: Status | None = None) -> None:
        """The status of the `leader` saves a query, if it still applies to the node."""
        if self._report.is_dry_run:
            return
        with changing(plan.target):
            if leader is None or not is_serving(leader, id_of(plan)):
                readiness.wait_for_node(plan, cell, self._timeout_s)
            plan.target.new_marker.unlink(missing_ok=True)

    def _pin_machine(self, plan: Plan) -> None:
        file, text = plan.target.machine_file, f"{plan.machine_id}\n"
        if plan.target.kind is GATEWAY and (not file.exists() or text_files.read_settings(file) != text):
            edit_file(file, text.encode())

    def _update(self, plan: Plan) -> None:
        target, unit, is_dry_run = plan.target, plan.target.kind.unit, self._report.is_dry_run
        self._write_files(plan)
        if not plan.state["is_enabled"]:
            if not is_dry_run:
                plan.call(service.enable, unit)
            self._report.change(target, "enable", unit)
        if plan.state["is_running"] and not plan.needs_restart(self._build):
            return
        self._report_switch(plan, None if is_dry_run else plan.call(service.restart, unit, self._build))
        self._record(plan, plan.fingerprint(self._build))
        self._report.change(target, "restart" if plan.state["is_running"] else "start", unit)

    def _repair_permissions(self, plan: Plan) -> None:
        if not plan.repairs:
            return
        repaired = plan.repairs
        if not self._report.is_dry_run:
            plan.call(service.add_user, plan.target.kind.owner)
            repaired = plan.call(permissions.repair, plan.permissions, plan.groups)
        self._report.change(plan.target, "repair", f"the owner or mode of {_listed(sorted(repaired))}")

    def _write_files(self, plan: Plan) -> None:
        """The steps are in an order in which the next run finds those that an interruption has left."""
        target, is_dry_run, is_due = plan.target, self._report.is_dry_run, plan.needs_restart(self._build)
        self._site.save_edits(plan, [*plan.writes, *plan.removals])
        self._repair_permissions(plan)
        self._prepare_data(plan)
        if not is_dry_run and (is_due or plan.writes or plan.removals):
            plan.call(service.add_user, target.kind.owner)
            self._prepare_backups(plan)
            if is_due and plan.record is not None:
                plan.call(files.write_record, target.kind.unit, {**plan.record, "running": ""})
            plan.call(files.install, {path: plan.upload(path) for path in plan.writes})
            plan.call(files.remove, plan.removals)
        self._record(plan, "" if is_due else plan.fingerprint(self._build))
        for verb, paths in (("write", plan.writes), ("delete", plan.removals)):
            if paths:
                self._report.change(target, verb, _listed(paths))
        for path in plan.abandoned:
            self._report.warn(target, f"{path} has left the directory, but stays because it was edited")
        if is_due and not is_dry_run:
            is_written = any(each.startswith(service.UNITS) for each in (*plan.writes, *plan.removals))
            plan.call(service.reload_unit, target.kind.unit, is_written=is_written)
        # Only now, because the earlier contents show that a machine without a record was not edited.
        for file in target.files.values():
            if file.source is not None and file.wanted != file.stored:
                if not is_dry_run:
                    edit_file(file.source, file.wanted)
                self._report.change(target, "update", str(file.source))

    def _prepare_data(self, plan: Plan) -> None:
        """Creates the data directory of a new node, unless it is the one that systemd creates."""
        directory = plan.target.data_directory
        if plan.target.kind is not NODE or plan.has_data or self._report.is_dry_run:
            return
        if directory != DATA_DIRECTORY:
            plan.call(service.add_user, NODE.owner)
            plan.call(storage.prepare_data, directory, NODE.owner)

    def _prepare_backups(self, plan: Plan) -> None:
        """Creates and marks only new directories. An earlier one without a marker is an unmounted volume."""
        settings = plan.target.settings
        for directory in filter(None, map(plan.new_directory, ("backup_directory", "backup_archive_store"))):
            name = settings.get("cluster_name") or Invitation.decode(settings["join"]).cluster_name
            if warning := plan.call(storage.prepare_backups, directory, NODE.owner, plan.groups, name):
                self._report.warn(plan.target, warning)

    def _switch(self, plan: Plan) -> None:
        if plan.software["build"] != self._build:
            self._report_switch(
                plan, None if self._report.is_dry_run else plan.call(software.switch, self._build)
            )

    def _report_switch(self, plan: Plan, moved_to: str | None) -> None:
        if moved_to:
            self._report.change(plan.target, "move", f"the earlier installation to {moved_to}")
        if plan.software["build"] != self._build:
            self._report.change(plan.target, "link", f"{software.CURRENT} to {self._build}")
            if "kvraft@.service" in plan.call(service.installed_units):
                self._report.warn(
                    plan.target, "restart the machine's kvraft@ units, which were set up by hand"
                )

    def _record(self, plan: Plan, running: str) -> None:
        record = files.Record(identity=plan.target.identity, digests=plan.digests, running=running)
        unit = plan.target.kind.unit
        if not self._report.is_dry_run and plan.call(files.read_record, unit) != record:
            plan.call(files.write_record, unit, record)


def _listed(paths: list[str]) -> str:
    """Names /etc/kvraft once."""
    inside = [each.removeprefix(f"{files.ETC}/") for each in paths if each.startswith(f"{files.ETC}/")]
    others = [each for each in paths if not each.startswith(f"{files.ETC}/")]
    if len(inside) > 1:
        return " and ".join([f"{files.ETC}/{{{','.join(inside)}}}", *others])
    return " and ".join(paths)
