"""Chooses the log position that all nodes continue from, with single-decree Paxos.

After a crash the logs of a cluster differ, and no node knows which entries were committed. The most
up-to-date log of any majority contains all of them (Raft, section 5.4.1), so it is a safe choice. Different
majorities can have different uncommitted tails, so the choice must be made exactly once.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable

from kvraft.internal.v1.migration_pb2 import AgreeRequest, AgreeResponse, Ballot, LogPosition

Broadcast = Callable[[AgreeRequest], Awaitable[list[AgreeResponse]]]
"""Sends a request to all voters, including this node, and returns the responses that arrive."""


class Acceptor:
    """One node's promises."""

    def __init__(self, state: AgreeResponse, persist: Callable[[AgreeResponse], None]) -> None:
        """`persist` returns once its argument is durable."""
        self.state = state
        self._persist = persist

    def handle(self, request: AgreeRequest) -> AgreeResponse:
        """Processes a read, prepare or accept request."""
        state, ballot = self.state, request.ballot
        if state.decided or not ballot.round or _order(ballot) < _order(state.promised):
            return state
        if request.HasField("position"):
            self._set(AgreeResponse(promised=ballot, accepted=ballot, position=request.position))
        else:
            self._set(AgreeResponse(promised=ballot, accepted=state.accepted, position=state.position))
        return self.state

    def decide(self, position: LogPosition) -> None:
        """Records the outcome."""
        self._set(AgreeResponse(position=position, decided=True))

    def _set(self, state: AgreeResponse) -> None:
        self._persist(state)
        self.state = state


async def propose(node_id: int, quorum: int, broadcast: Broadcast) -> LogPosition | None:
    """Runs one round. Returns the chosen position, or None if another round is needed."""
    states = await broadcast(AgreeRequest())
    for state in states:
        if state.decided:
            return state.position
    if len(states) < quorum:
        return None  # nothing was promised, so a node that was upgraded alone can still be rolled back
    ballot = Ballot(round=1 + max(state.promised.round for state in states), node_id=node_id)
    promises = [state for state in await broadcast(AgreeRequest(ballot=ballot)) if state.promised == ballot]
    if len(promises) < quorum:
        return None
    best = max(
        promises, key=lambda state: (_order(state.accepted), state.position.term, state.position.index)
    )
    votes = await broadcast(AgreeRequest(ballot=ballot, position=best.position))
    return best.position if sum(vote.accepted == ballot for vote in votes) >= quorum else None


def _order(ballot: Ballot) -> tuple[int, int]:
    return ballot.round, ballot.node_id
