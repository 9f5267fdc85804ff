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
        self.leader_problem = ""
        """Why the last search found no leader."""

    def leader(self) -> Status | None:
        """Returns the leader's status, if it responds."""
        self._leaderless, waiting = [], list(self.plans)
        named_id, errors = 0, dict[int, str]()
        while waiting:
            plan = next((each for each in waiting if id_of(each) == self._leader_id), waiting[0])
            waiting.remove(plan)
            try:
                if not plan.call(service.state, plan.target.kind.unit)["is_running"]:
                    continue
                status = status_of(plan)
            except MachineError as error:  # another node may respond
                errors[id_of(plan)] = str(error)
                continue
            self._leader_id = status["leader_id"]
            if status["id"] == self._leader_id:
                return status
            if not self._leader_id:
                self._leaderless.append(plan)
            named_id = self._leader_id or named_id
        self.leader_problem = self._explain(named_id, errors)
        return None

    def _explain(self, named_id: int, errors: dict[int, str]) -> str:
        """`named_id` is the leader according to another node."""
        if named_id and named_id not in map(id_of, self.plans):
            return f"the leader is node {named_id}, whose machine is unreachable or not in the directory"
        if named_id in errors:
            return f"the leader, node {named_id}, could not be queried ({errors[named_id]})"
        if named_id or self._leaderless:
            return "the cell has no leader"
        if errors:
            node_id, error = next(iter(errors.items()))
            return f"node {node_id} could not be queried ({error})"
        if len(self.plans) < self.size:
            return "no node of the cell is running on the reachable machines"
        return "no node of the cell is running"

    def leader_after_election(self) -> Status | None:
        """Like `leader`, but gives running nodes the time to elect one."""
        end_s = time.monotonic() + _ELECTION_S
        while (status := self.leader()) is None and self._leaderless and time.monotonic() < end_s:
            time.sleep(POLL_S)
        return status

    def has_auth(self, *, is_new: bool) -> bool:
        """Returns whether auth is enabled. A new cell gets the time to apply its initial auth."""
        end_s = time.monotonic() + (_ELECTION_S if is_new else 0)
        while (status := self.leader()) is None or not status["is_auth_enabled"]:
            if time.monotonic() >= end_s:
                return False
            time.sleep(POLL_S)
        return True

    def idle(self, leader: Status | None) -> list[Plan]:
        """Returns the nodes that are known not to serve, given the result of `leader_after_election`."""
        leaderless = self._leaderless if leader is None else []
        return [each for each in self.plans if each in leaderless or not each.state["is_started"]]

    def obstacle(
        self,
        leader: Status | None,
        stopping: Collection[int],
        starting: Collection[int] = (),
        *,
        may_pause: bool = True,
    ) -> str | None:
        """Returns why the cell would not keep serving without these members, once those `starting` are up.

        `leader` is the result of the last search. A cell of one or two voters never keeps serving. If it
        `may_pause`, it suffices that the others are healthy.
        """
        if leader is None:
            return f"{self.leader_problem}, so the cell's health is unknown"
        others = [each for each in leader["members"] if each["is_voter"] and each["id"] not in stopping]
        voter_count = sum(each["is_voter"] for each in leader["members"])
        unhealthy = [each["id"] for each in others if not each["is_healthy"] and each["id"] not in starting]
        if len(others) == voter_count or (may_pause and voter_count <= 2 and not unhealthy):
            return None
        if len(others) - len(unhealthy) > voter_count // 2:
            return None
        causes = "".join(f"; node {each} is down, behind or fenced" for each in unhealthy)
        return f"the cell would lose its majority{causes}"


def is_serving(leader: Status, member_id: int) -> bool:
    """Returns whether a member is healthy, and votes unless it is a standby."""
    return any(
        each["id"] == member_id and each["is_healthy"] and not each["is_joining"]
        for each in leader["members"]
    )
