"""The health of a cell, which decides when a node may stop."""

from __future__ import annotations

import contextlib
import time
from collections.abc import Collection, Sequence

from kvraft.commands.apply.agent import service
from kvraft.commands.apply.agent.node_status import Status
from kvraft.commands.apply.agent.system import MachineError
from kvraft.commands.apply.plan import Plan

_ELECTION_S = 10.0
"""A cell that has no leader for this long is not just electing one."""
POLL_S = 0.5


def id_of(plan: Plan) -> int:
    """Returns a node's member ID."""
    assert plan.target.node is not None
    return plan.target.node.id


def status_of(plan: Plan) -> Status:
    """Raises MachineError."""
    installed, wanted = plan.installed_setting("local_socket"), plan.target.settings.get("local_socket")
    if not wanted:
        raise MachineError("the node has no local_socket")
    if installed != wanted:
        with contextlib.suppress(MachineError):  # it has been restarted since
            return plan.call(service.status, installed)
    return plan.call(service.status, str(wanted))


class Cell:
    """The nodes of a cell whose machines are connected."""

    def __init__(self, plans: Sequence[Plan], size: int) -> None:
        self.size = size
        """The number of its nodes in the directory, including those that could not be reached."""
        self.plans = list(plans)
        self._leader_id = 0
        self._leaderless: list[Plan] = []
        """The nodes that reported no leader during the last search."""

    def leader(self) -> Status | None:
        """Returns the leader's status, if it responds."""
        self._leaderless, waiting = [], list(self.plans)
        while waiting:
            plan = next((each for each in waiting if id_of(each) == self._leader_id), waiting[0])
            waiting.remove(plan)
            with contextlib.suppress(MachineError):  # another node may respond
                if not plan.call(service.state, plan.target.kind.unit)["is_running"]:
                    continue
                status = status_of(plan)
                self._leader_id = status["leader_id"]
                if status["id"] == self._leader_id:
                    return status
                if not self._leader_id:
                    self._leaderless.append(plan)
        return None

    def leader_after_election(self) -> Status | None:
        """Like `leader`, but gives running nodes the time to elect one."""
        end_s = time.monotonic() + _ELECTION_S
        while (status := self.leader()) is None and self._leaderless and time.monotonic() < end_s:
            time.sleep(POLL_S)
        return status

    def idle(self, leader: Status | None) -> list[Plan]:
        """Returns the nodes that are known not to serve, given the result of `leader_after_election`."""
        leaderless = self._leaderless if leader is None else []
        return [each for each in self.plans if each in leaderless or not each.state["is_started"]]


def is_serving(leader: Status, member_id: int) -> bool:
    """Returns whether a member is healthy, and votes unless it is a standby."""
    return any(
        each["id"] == member_id and each["is_healthy"] and not each["is_joining"]
        for each in leader["members"]
    )


def obstacle(
    leader: Status | None,
    stopping: Collection[int],
    starting: Collection[int] = (),
    *,
    may_pause: bool = True,
) -> str | None:
    """Returns why the cell would not keep serving without these members, once those `starting` are up.

    A cell of one or two voters never does. If it `may_pause`, it suffices that the others are healthy.
    """
    if leader is None:
        return "no leader responds, so the cell's health is unknown"
    others = [each for each in leader["members"] if each["is_voter"] and each["id"] not in stopping]
    voter_count = sum(each["is_voter"] for each in leader["members"])
    unhealthy = [each["id"] for each in others if not each["is_healthy"] and each["id"] not in starting]
    if len(others) == voter_count or (may_pause and voter_count <= 2 and not unhealthy):
        return None
    if len(others) - len(unhealthy) > voter_count // 2:
        return None
    causes = "".join(f"; node {each} is down, behind or fenced" for each in unhealthy)
    return f"the cell would lose its majority{causes}"
