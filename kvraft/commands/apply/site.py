"""Connects to the machines, and collects the reasons to refuse."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager

from kvraft.api import text_files
from kvraft.commands.apply.agent import files
from kvraft.commands.apply.agent.system import MachineError
from kvraft.commands.apply.cell import Cell
from kvraft.commands.apply.connection import Connection
from kvraft.commands.apply.plan import Plan
from kvraft.commands.apply.report import Report, line
from kvraft.commands.apply.targets import GATEWAY, Target


class RefusedError(Exception):
    """A prerequisite is missing, and no service was changed."""


class FailedError(Exception):
    """A step has failed after the changes began."""


class Site(ExitStack):
    """The selected processes, and the other nodes of their cells."""

    def __init__(self, report: Report, *, overwrites: bool, adopts_data: bool) -> None:
        super().__init__()
        self._report, self._overwrites = report, overwrites
        self._adopts_data = adopts_data
        self._gateway_count = 0
        self.plans: list[Plan] = []
        """Of the selected processes."""
        self.cells: list[Cell] = []
        self._problems: list[str] = []

    def connect(
        self, targets: Sequence[Target], selected: Sequence[Target], *, takes_names: bool = True
    ) -> None:
        """Inspects the machines. Raises RefusedError if one of the `selected` cannot be used, with the names
        of the others if the command `takes_names`."""
        cells: dict[int, list[Plan]] = {each.node.cell: [] for each in selected if each.node}
        for target in targets:
            if target not in selected and (target.node is None or target.node.cell not in cells):
                continue
            try:
                connection = Connection(target.destination)
                self.callback(connection.close)
                plan = Plan(target, connection)
            except (MachineError, ValueError) as error:
                if target in selected:
                    self.object_to(target, str(error))
                else:
                    self._report.warn(target, str(error))
                continue
            if target in selected:
                self.plans.append(plan)
            if target.node:
                cells[target.node.cell].append(plan)
        every_cell = [each.node.cell for each in targets if each.node]
        self.cells = [Cell(plans, every_cell.count(cell)) for cell, plans in cells.items()]
        self._gateway_count = sum(each.kind is GATEWAY for each in targets)
        if self._problems and self.plans and takes_names:
            names = " ".join(each.target.name for each in self.plans)
            self._problems.append(f"To leave out the machines above, name the others after DIR: {names}")
        for plan in self.plans:
            if problem := self._identity_problem(plan):
                self.object_to(plan.target, problem)
        self.refuse_problems()

    def _identity_problem(self, plan: Plan) -> str | None:
        """Returns why this may be the wrong machine. No flag for edits overrides that."""
        target = plan.target
        if plan.other_identity:
            return (
                f"the machine has {plan.other_identity}. Check the destination, or uninstall that with "
                f"its own directory. If it is gone, delete {files.record_path(target.kind.unit)} there"
            )
        if plan.has_data and not plan.is_installed and not self._adopts_data:
            return (
                f"{target.data_directory} has the data of another node. Check the destination, or move the "
                "data aside. If it is this node's, pass --adopt-data"
            )
        is_pinned = self._gateway_count > 1 and plan.record is None and target.machine_file.exists()
        if is_pinned and text_files.read_settings(target.machine_file).strip() != plan.machine_id:
            return (
                f"it was installed on another machine. Write that one's address to {target.directory}/host "
                f"or, if it was replaced, delete {target.machine_file}"
            )
        return None

    def object_to(self, subject: object, problem: str) -> None:
        """Notes a reason to refuse, so that one run reports all."""
        self._problems.append(line(subject, problem))

    def check_edits(self, plan: Plan, paths: list[str]) -> None:
        """Objects to the loss of edits in these files, or announces it."""
        edits = list(plan.describe_edits(paths))
        if edits and self._overwrites:
            self._report.warn(plan.target, "\n".join(edits))
        elif edits:
            advice = f"Copy what you want to keep to {plan.target.directory}, or pass --overwrite."
            self.object_to(plan.target, "\n".join([*edits, advice]))

    def save_edits(self, plan: Plan, paths: list[str]) -> None:
        """Precedes a change of these files. Raises MachineError if one was edited since the inspection."""
        found = plan.call(files.find, paths)
        for path in paths:
            if found.get(path) != plan.found.get(path):
                raise MachineError(f"{path} was edited while this command was running")
        if edited := list(filter(plan.is_edited, paths)):
            copies = files.REPLACED if self._report.is_dry_run else plan.call(files.save_copies, edited)
            self._report.change(plan.target, "save", f"{', '.join(edited)} in {copies}")

    def refuse_problems(self) -> None:
        """Raises RefusedError if there are any."""
        if self._problems:
            raise RefusedError("\n".join(self._problems))


@contextmanager
def changing(subject: object) -> Iterator[None]:
    """Turns an error into a FailedError."""
    try:
        yield
    except (MachineError, OSError, ValueError) as error:
        raise FailedError(line(subject, error)) from None
