"""`kvraft init --restore`: replaces the data of a deployment's nodes, or of one cell.

1. It checks every node and, if any is running, rehearses the restore.
2. It stops the nodes, and restores the first of each cell beside its data. A failure restarts them.
3. It moves all data aside, puts the restored data in place, and starts the nodes. Those in the directory
   become the initial members, so that a node that joined later needs no invitation.
4. It replaces the tokens once every node has the ID of its new cluster.
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from datetime import UTC, datetime
from pathlib import Path

import click

from kvraft.api import text_files
from kvraft.api.authorization import new_token
from kvraft.commands.apply import targets
from kvraft.commands.apply.agent import restore as steps
from kvraft.commands.apply.agent.system import MachineError
from kvraft.commands.apply.report import Report, line
from kvraft.commands.apply.restored_node import InstalledNode, LocalNode
from kvraft.commands.apply.site import FailedError, RefusedError, Site, changing
from kvraft.commands.init.additions import Existing
from kvraft.commands.init.deployment import Node, is_one_machine
from kvraft.commands.init.secrets import PRINCIPALS
from kvraft.tls.authority import edit_file

_Member = InstalledNode | LocalNode
_Cells = Mapping[int, Sequence[_Member]]
_PENDING = "token.restored"
"""Holds a new token from before the data is replaced until the result is verified."""


def restore(
    existing: Existing, flags: Sequence[str], cell: int | None, ssh_user: str | None, *, is_dry_run: bool
) -> None:
    """Restores all cells or one, with these flags of `kvraft restore`. Raises RefusedError, ValueError and
    OSError before it has replaced any data, and FailedError afterward."""
    nodes = [each for each in existing.nodes if cell in (None, each.cell)]
    if not nodes or (cell is not None and len(nodes) == len(existing.nodes)):
        raise ValueError(f"--cell needs a deployment with the cell {cell} and others")
    roles = [existing.directory / role for role in PRINCIPALS if cell is None]
    tokens = {each: new_token() for each in roles if each.is_dir()}
    flags = [*flags, *(["--rejoin"] if cell is not None else []), *_token_flags(tokens)]
    report = Report(is_dry_run=is_dry_run)
    with Site(report, overwrites=False, adopts_data=False) as site:
        members = _connect(site, existing, nodes, ssh_user)
        for member in members:
            try:
                member.check(is_dry_run=is_dry_run)
            except (MachineError, ValueError) as error:
                site.object_to(member, str(error))
        site.refuse_problems()
        cells = {each.cell: [it for it in members if it.node.cell == each.cell] for each in nodes}
        if is_dry_run or any(each.is_running for each in members):
            for cell_id, (first, *_) in cells.items():
                with _refusing(first):
                    _show(f"Plan for cell {cell_id}", first.call(steps.rehearse, first.setup, flags))
        if not is_dry_run:
            _replace(cells, _stage(cells, flags, tokens, report), list(tokens))


def _connect(site: Site, existing: Existing, nodes: Sequence[Node], ssh_user: str | None) -> list[_Member]:
    """Returns the nodes, each with the others of its cell as its founders."""
    founders = {node: [each for each in nodes if each.cell == node.cell] for node in nodes}
    if not nodes[0].uses_systemd:
        if len(nodes) > 1 and not is_one_machine([each.address for each in nodes]):
            raise ValueError(
                "without systemd, --restore needs all nodes on this machine: use `kvraft restore`"
            )
        return [LocalNode(each, founders[each]) for each in nodes]
    selected = targets.Reader(existing, ssh_user, []).nodes(nodes)
    site.connect(selected, selected, takes_names=False)
    return [InstalledNode(plan, founders[node]) for plan, node in zip(site.plans, nodes, strict=True)]


def _stage(cells: _Cells, flags: list[str], tokens: Mapping[Path, str], report: Report) -> dict[int, str]:
    """Stops the nodes and restores each cell beside its data, or undoes both. Returns the new cluster IDs."""
    cluster_ids = {}
    with ExitStack() as undo:
        for directory, token in tokens.items():
            if (pending := directory / _PENDING).exists():  # the present data may need it
                kept = pending.rename(directory / f"{_PENDING}-{_timestamp()}")
                undo.callback(kept.rename, pending)
            edit_file(pending, token.encode())
            undo.callback(pending.unlink)
        for member in (each for members in cells.values() for each in members if each.is_running):
            undo.callback(_restart, member, report)
            with _refusing(member):
                member.stop()
        for cell_id, (first, *_) in cells.items():
            undo.callback(_discard, first, report)
            with _refusing(first):
                printed, cluster_ids[cell_id] = first.call(steps.stage, first.setup, flags)
            _show(f"Cell {cell_id}", printed)
        undo.pop_all()
    return cluster_ids


def _replace(cells: _Cells, cluster_ids: Mapping[int, str], roles: Sequence[Path]) -> None:
    """Puts the staged data in place, verifies it, and then replaces the token in each of the directories."""
    replaced = f"replaced-{_timestamp()}"
    every = [(each, each is members[0]) for members in cells.values() for each in members]
    try:
        for member, is_first in every:
            with changing(member):
                member.call(steps.swap, member.setup, replaced, is_staged=is_first)
                member.become_founder()
        for member, _ in every:
            with changing(member):
                member.start()
        for member, is_first in every:
            with changing(member):
                member.verify(cluster_ids[member.node.cell], is_first=is_first)
        for directory in roles:
            with changing(directory):
                _replace_token(directory, replaced)
    except (FailedError, KeyboardInterrupt) as error:
        advice = [f"The restore is incomplete. Earlier data that was moved is in {replaced} on its node."]
        for pending in filter(Path.exists, (each / _PENDING for each in roles)):
            advice.append(f"{pending.with_name('token')} is unchanged; the restored data needs {pending}.")
        advice.append("Correct the cause, and run this command again.")
        raise FailedError("\n".join([str(error) or "interrupted", *advice])) from None


def _replace_token(directory: Path, replaced: str) -> None:
    """Installs the pending token. The earlier one stays beside it, because the earlier data needs it."""
    token, pending = directory / "token", directory / _PENDING
    if token.exists():
        edit_file(directory / f"token.{replaced}", text_files.read_key(token))
    edit_file(token, text_files.read_key(pending))
    pending.unlink()


def _restart(member: _Member, report: Report) -> None:
    try:
        member.start()
    except MachineError as error:
        report.warn(member, f"it stays stopped until you run `kvraft apply`: {error}")


def _discard(member: _Member, report: Report) -> None:
    try:
        member.call(steps.discard, member.setup)
    except (MachineError, OSError) as error:
        report.warn(member, f"the subdirectory `restored` of its data may remain: {error}")


@contextmanager
def _refusing(member: _Member) -> Iterator[None]:
    """Turns an error on a node's machine into a RefusedError."""
    try:
        yield
    except MachineError as error:
        raise RefusedError(line(member, error)) from None


def _show(heading: str, printed: str) -> None:
    """Prints the warnings and the summary of `kvraft restore`, without its steps, which are taken here."""
    lines = printed.partition("\n\n")[0].splitlines()
    warnings = [each for each in lines if each.startswith("kvraft: warning:")]
    for warning in warnings:
        click.echo(warning, err=True)
    summary = "\n".join(each for each in lines if each not in warnings)
    click.echo(f"{heading}: {summary}\n")


def _timestamp() -> str:
    return f"{datetime.now(UTC):%Y%m%dT%H%M%S.%f}"[:-3] + "Z"


def _token_flags(tokens: Mapping[Path, str]) -> list[str]:
    return [
        f"--new-token={PRINCIPALS[directory.name]}={hashlib.sha256(token.encode()).hexdigest()}"
        for directory, token in tokens.items()
    ]
