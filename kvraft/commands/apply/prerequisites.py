"""Everything that must hold before the first service is changed."""

from __future__ import annotations

import base64
import os
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor

from kvraft.api import upgrades
from kvraft.commands.apply import wheels as packaged
from kvraft.commands.apply.agent import checks, service, software, storage
from kvraft.commands.apply.agent.node_status import Status
from kvraft.commands.apply.agent.system import MachineError
from kvraft.commands.apply.cell import Cell, id_of
from kvraft.commands.apply.plan import Plan
from kvraft.commands.apply.report import Report
from kvraft.commands.apply.site import Site
from kvraft.commands.apply.targets import GATEWAY, NODE, PUSH, directories_in
from kvraft.commands.apply.wheels import Wheels, release_of

_PARALLEL_MAX = 16


class Prerequisites:
    """Checks the machines, the cells and the configurations. It prepares the software, without using it."""

    def __init__(self, site: Site, wheels: Wheels, report: Report) -> None:
        self._site, self._wheels, self._report = site, wheels, report

    def check(self, *, may_downgrade: bool, starts: bool, accepts_local_backups: bool) -> None:
        """Raises RefusedError, ValueError, OSError."""
        for plan in self._site.plans:
            self._site.check_edits(plan, plan.writes)
            self._check_software(plan, may_downgrade=may_downgrade)
            try:
                self._check_neighbors(plan, starts=starts)
                if plan.target.kind is NODE:
                    self._check_node(plan)
                    if not accepts_local_backups:
                        self._check_backup_volume(plan)
            except (MachineError, ValueError) as error:
                self._site.object_to(plan.target, str(error))
        self._on_all(self._check_storage, [each for each in self._site.plans if each.target.kind is NODE])
        for cell in self._site.cells if starts else ():
            self._check_cell(cell, cell.leader_after_election())
        self._site.refuse_problems()
        lacking = list(filter(self._lacks_software, self._site.plans))
        if lacking and not self._report.is_dry_run:
            self._report.note(f"kvraft {self._wheels.version}", "installing it with its dependencies")
        for plan in lacking if self._report.is_dry_run else self._on_all(self._install, lacking):
            self._report.change(plan.target, "install", f"kvraft in {software.BUILDS}/{self._wheels.build}")
        self._site.refuse_problems()
        unchecked = lacking if self._report.is_dry_run else []
        if unchecked:
            self._report.note(
                "dry run", "a configuration can be validated only where that software is installed"
            )
        self._on_all(self._validate, [each for each in self._site.plans if each not in unchecked])
        self._site.refuse_problems()

    def _check_software(self, plan: Plan, *, may_downgrade: bool) -> None:
        target, version, build = plan.target, plan.software["version"], self._wheels.build
        if release_of(version) > release_of(self._wheels.version) and not may_downgrade:
            problem = (
                f"it has kvraft {version}, and the directory {self._wheels.version}; choose with --wheels"
            )
            self._site.object_to(target, problem)
        elif plan.software["build"] == build and version not in ("", self._wheels.version):
            problem = (
                f"kvraft {version} was installed by hand; to undo that, delete {software.BUILDS}/{build}"
            )
            self._site.object_to(target, problem)
        if self._lacks_software(plan) and not plan.software["has_ensurepip"] and not packaged.own_pip():
            self._site.object_to(target, "neither it nor the workstation has pip; install python3-venv there")
        if target.has_edited_unit and (plan.writes or plan.software["build"] != build):
            unit = target.directory / target.kind.unit
            self._report.warn(target, f"{unit} was edited, so it stays; delete it to get that of the wheels")

    def _check_neighbors(self, plan: Plan, *, starts: bool) -> None:
        """The processes of a machine share /opt/kvraft, so it changes only if all running ones restart."""
        if plan.software["build"] == self._wheels.build:
            return
        restarting = {
            each.target.kind for each in self._site.plans if starts and each.machine_id == plan.machine_id
        }
        for kind in (NODE, GATEWAY, PUSH):
            if kind not in restarting and plan.call(service.state, kind.unit)["is_running"]:
                advice = "name its subdirectory too" if starts else "name only the new machines"
                problem = f"the software would change under its running {kind.unit}; {advice}"
                self._site.object_to(plan.target, problem)

    def _check_node(self, plan: Plan) -> None:
        target = plan.target
        target.check_node()
        earlier = plan.installed_setting("data_dir") or target.data_directory
        if not plan.has_data and plan.call(storage.has_data, earlier):
            problem = f"its data is in {earlier}. Stop the node, and move it to {target.data_directory} first"
            self._site.object_to(target, problem)

    def _check_backup_volume(self, plan: Plan) -> None:
        """To a new node, the mount point of a volume that is not mounted looks like any empty directory."""
        target = plan.target
        if target.settings.get("backup_command"):
            return
        for directory in map(plan.new_directory, ("backup_directory", "backup_archive_store")):
            if directory and plan.call(storage.shares_file_system, directory, ["/", target.data_directory]):
                problem = (
                    f"{directory} is on the root or data file system, so the backups would be lost with the "
                    "machine. Mount their storage, set backup_command, or run `kvraft apply` with "
                    "--accept-local-backups"
                )
                self._site.object_to(target, problem)

    def _check_storage(self, plan: Plan) -> None:
        """A restart ends a node's alarm, and the node needs longer than this run to raise it again."""
        for directory in sorted(set(directories_in(plan.target.settings))):
            if not plan.call(storage.responds, directory):
                problem = f"{directory} does not respond; check its mount and its file server"
                self._report.warn(plan.target, problem)

    def _check_cell(self, cell: Cell, leader: Status | None) -> None:
        selected = [each for each in cell.plans if each in self._site.plans]
        idle = cell.idle(leader)
        starting = [id_of(each) for each in selected if each in idle]
        for plan in selected:
            if problem := self._start_problem(plan, cell, leader):
                self._site.object_to(plan.target, problem)
                continue
            restarts = plan not in idle and plan.needs_restart(self._wheels.build)
            if restarts and (cause := cell.obstacle(leader, [id_of(plan)], starting)):
                advice = "Correct that first. Only to accept an outage, stop this node yourself"
                self._site.object_to(plan.target, f"it needs a restart, but {cause}. {advice}")

    def _start_problem(self, plan: Plan, cell: Cell, leader: Status | None) -> str | None:
        """Returns why a node must not run."""
        target = plan.target
        if leader is None:
            if plan.has_data or plan.state["is_running"] or target.new_marker.exists():
                return None
            return (
                f"{target.data_directory} has no data, and {cell.leader_problem}. Mount its disk, or "
                "start the other nodes by name. To restore the cell, first apply with --no-start. "
                f"If the node has never run, create the file {target.new_marker}"
            )
        if all(each["id"] != id_of(plan) for each in leader["members"]):
            return f"it is no longer a member; uninstall it, and delete {target.directory}"
        level = leader["feature_level"]
        is_upgrade = leader["feature_level_max"] <= upgrades.SERVED_LEVEL < self._wheels.feature_level
        if is_upgrade and level < upgrades.SERVED_LEVEL:
            return upgrades.needs_downtime(level)
        if level > self._wheels.feature_level:
            return f"the upgrade to feature level {level} was finalized, so {self._wheels.version} cannot run"
        return None

    def _lacks_software(self, plan: Plan) -> bool:
        extras = plan.software["prepared"].get(self._wheels.build)
        return extras is None or not set(extras).issuperset(plan.target.extras)

    def _on_all(self, step: Callable[[Plan], None], plans: list[Plan]) -> list[Plan]:
        """Runs a step on the machines in parallel. Returns those on which it has succeeded."""
        with ThreadPoolExecutor(_PARALLEL_MAX) as pool:
            futures = {plan: pool.submit(step, plan) for plan in plans}
        succeeded = []
        for plan, future in futures.items():
            try:
                future.result()
            except MachineError as error:
                self._site.object_to(plan.target, str(error))
            else:
                succeeded.append(plan)
        return succeeded

    def _install(self, plan: Plan) -> None:
        pip = {} if plan.software["has_ensurepip"] else packaged.own_pip()
        plan.call(software.prepare, self._wheels.build, plan.target.extras, self._wheels.encoded, pip)

    def _validate(self, plan: Plan) -> None:
        target, build = plan.target, self._wheels.build
        if plan.writes or plan.removals or plan.needs_restart(build):
            changes = {each: plan.encoded(each) for each in plan.writes} | dict.fromkeys(plan.removals)
            changes[target.config_path] = base64.b64encode(target.config_text.encode()).decode()
            try:
                plan.call(checks.validate, build, target.check_arguments, target.variables, changes)
            except MachineError as error:
                raise MachineError(target.with_places(str(error))) from None
            plan.call(checks.check_public, _foreign_files(plan), plan.groups)


def _foreign_files(plan: Plan) -> list[str]:
    """Returns the files that a gateway names, and that are neither its credentials nor installed readable."""
    if plan.target.kind is not GATEWAY:
        return []
    public = [path for path, file in plan.target.files.items() if file.mode == 0o644]
    named = [str(value) for key, value in plan.target.settings.items() if key.endswith("_file")]
    return [each for each in named if each not in public and os.path.dirname(each) != checks.CREDENTIALS]
