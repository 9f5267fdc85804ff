"""Waits until a process is ready."""

from __future__ import annotations

import time
from collections.abc import Callable

import click

from kvraft.api.addresses import parse_address
from kvraft.commands.apply.agent import service
from kvraft.commands.apply.agent.system import MachineError
from kvraft.commands.apply.cell import POLL_S, Cell, id_of, is_serving, status_of
from kvraft.commands.apply.plan import Plan
from kvraft.commands.apply.report import line
from kvraft.commands.apply.targets import GATEWAY

_SILENT_S = 15.0
"""The time after which a wait is explained."""
_LOOPBACK_OF_WILDCARD = {"0.0.0.0": "127.0.0.1", "::": "localhost"}  # noqa: S104


class _ExitedError(MachineError):
    """Waiting longer would not help."""


def wait_until_dispensable(plan: Plan, cell: Cell, timeout_s: float) -> None:
    """Waits until the cell can serve without a node. Raises MachineError."""

    def check() -> None:
        if problem := cell.obstacle(cell.leader(), [id_of(plan)]):
            raise MachineError(problem)

    _retry(plan, check, "it could not be restarted", timeout_s)


def wait_for_node(plan: Plan, cell: Cell, timeout_s: float) -> None:
    """Waits until it has a leader, has caught up and votes. Raises MachineError."""
    committed: int | None = None

    def check() -> None:
        nonlocal committed
        _check_started(plan)
        own = status_of(plan)
        if not own["leader_id"]:
            raise MachineError("\n".join(["it has no leader", *own["alarms"]]))
        leader = own if own["leader_id"] == own["id"] else cell.leader()
        if leader is None:
            raise MachineError(cell.leader_problem)
        committed = leader["commit_index"] if committed is None else committed
        if not is_serving(leader, own["id"]):
            raise MachineError("\n".join(["it has not caught up, or is fenced", *leader["alarms"]]))
        if own["applied_index"] < committed:
            raise MachineError(f"it has {committed - own['applied_index']:,} entries to apply")

    _retry(plan, check, "it was not ready", timeout_s)


def wait_for_cluster_id(plan: Plan, cluster_id: str, timeout_s: float) -> None:
    """Waits until a node belongs to this cluster, even if it does not serve yet. Raises MachineError."""

    def check() -> None:
        _running_state(plan)
        if (found := status_of(plan)["cluster_id"]) != cluster_id:
            raise MachineError(f"it reports the cluster ID {found}")

    _retry(plan, check, f"it has not joined the restored cluster {cluster_id}", timeout_s)


def wait_for_client(plan: Plan, timeout_s: float) -> None:
    """Waits until a gateway or a push worker passes /readyz, if it has that. Raises MachineError."""
    settings, is_gateway = plan.target.settings, plan.target.kind is GATEWAY
    address = settings.get("listen" if is_gateway else "metrics_address")

    def check() -> None:
        _check_started(plan)
        if address:
            host, port = parse_address(address)
            uses_tls = is_gateway and "tls_cert_file" in settings
            plan.call(service.check_ready, _LOOPBACK_OF_WILDCARD.get(host, host), port, uses_tls=uses_tls)

    _retry(plan, check, "it was not ready", timeout_s)


def is_client_ready(plan: Plan) -> bool:
    """Returns whether a gateway or a push worker is ready now."""
    try:
        wait_for_client(plan, 0)
    except MachineError:
        return False
    return True


def _check_started(plan: Plan) -> None:
    if not _running_state(plan)["is_started"]:
        unit = plan.target.kind.unit
        raise MachineError(f"{unit} is still starting; see `journalctl --unit {unit}`")


def _running_state(plan: Plan) -> service.State:
    """Returns the state of the unit, and ends the wait if it has failed."""
    unit = plan.target.kind.unit
    try:
        state = plan.call(service.state, unit)
        if state["has_failed"]:
            raise MachineError(f"{unit} has failed. Its log ends with:\n{plan.call(service.log, unit)}")
    except MachineError as error:
        raise _ExitedError(str(error)) from None
    return state


def _retry(plan: Plan, check: Callable[[], None], failure: str, timeout_s: float) -> None:
    began_s, silent_s = time.monotonic(), _SILENT_S
    while True:
        try:
            return check()
        except _ExitedError:
            raise
        except MachineError as error:
            waited_s = time.monotonic() - began_s
            if waited_s >= timeout_s:
                raise MachineError(f"{failure} within {timeout_s:g} s: {error}") from None
            if waited_s >= silent_s:
                click.echo(line(plan.target, f"waiting: {error}"), err=True)
                silent_s *= 4
        time.sleep(POLL_S)
