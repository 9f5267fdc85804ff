"""Paces each end user's expensive writes with a token bucket, whose tokens are the cell's time.

A rate limit counts calls, but a message to 1,000 members costs as much as hundreds of direct ones, and every
later log entry waits for it. While anyone else writes to their cell, a user's expensive writes may therefore
take only `SHARE` of the time, so that most other writes find the cell free. No write is refused, and none
waits long enough to time out, so a user with very many in flight does exceed that share.

Each user has a token bucket, stored as the time at which it is full again (`_Lane.earned_s`).

A write is charged by its estimated work, and refunded if it takes less time, so an election or a distant cell
costs the user nothing. Only the result of a send reveals the size of a group in another cell. It is charged
afterwards, and the user's next sends to groups are assumed to cost as much.

A cheap write waits only to keep the order of its device or Pipeline stream, so a flood from one device does
not delay a logout from another. A service acts for many users, and is not paced.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Generic, NamedTuple, Protocol, TypeVar

from kvraft.internal.v1.command_pb2 import Command
from kvraft.machine.caller import Caller
from kvraft.machine.cells import routing
from kvraft.node.cells.parts import ListOptions
from kvraft.v1.user_data_pb2 import UserDataCommand

EXPENSIVE_WORK_MIN = 2_000
"""About 6 ms: a message to a group of 125."""
SHARE = 1 / 4
BURST_S = 1.0
"""How far a user may be ahead of that share, as when forwarding a few messages."""
HOLD_S_MAX = 2.0
"""Clients and gateways wait 5 s by default."""
SHARED_S = 5.0
"""How long a cell counts as shared after another write."""
_WORK_S = 3e-6
"""The time of one unit of `kvraft.machine.work` on a slow core."""


class Write(Protocol):
    """The fields of a submission that pacing uses."""

    caller: Caller
    command: bytes
    options: ListOptions
    work: int


W = TypeVar("W", bound=Write)


class _Held(NamedTuple, Generic[W]):
    """A write that waits for its user's share, or behind another of its stream."""

    write: W
    work: int
    """The work to charge; 0 for a cheap write."""
    deadline_s: float


@dataclass(slots=True)
class _Lane(Generic[W]):
    """The writes of one user."""

    held: deque[_Held[W]] = field(default_factory=deque)
    charged: dict[W, tuple[int, float]] = field(default_factory=dict)
    """The expensive writes in flight, each with its charged work and when it was proposed."""
    earned_s: float = 0.0
    """When the user's bucket is full again. It refills at the rate `SHARE`, so one time represents it."""
    remote_work: int = 0
    """The work of the last send that was expensive although its estimate was not."""
    revision: int = 0
    """The revision of the user's last write. A gap shows that someone else has written."""
    shared_until_s: float = 0.0
    """Until when the cell counts as used by others, so that the user's debt is not forgiven."""
    timer: asyncio.TimerHandle | None = None


class Lanes(Generic[W]):
    """The end users who have recently made an expensive write."""

    def __init__(self, propose: Callable[[W], None]) -> None:
        """`propose` receives each held write when it is released."""
        self._propose = propose
        self.by_user: dict[str, _Lane[W]] = {}

    def admit(self, write: W) -> bool:
        """Returns whether a write may be proposed now, or else holds it. `ended` must follow."""
        user, stream = write.caller.name, write.options.order
        lane, now_s = self.by_user.setdefault(user, _Lane()), asyncio.get_running_loop().time()
        work = write.work if write.work >= EXPENSIVE_WORK_MIN else 0
        if not work and lane.remote_work and _sends_to_group(write.command):
            work = lane.remote_work
        is_behind = stream is not None and any(
            held.write.options.order is stream for held in reversed(lane.held)
        )
        is_held = is_behind or (work > 0 and (bool(lane.held) or lane.earned_s - BURST_S > now_s))
        if is_held:
            lane.held.append(_Held(write, work, now_s + HOLD_S_MAX))
        elif work:
            _charge(lane, write, work, now_s)
        if work:
            self._schedule(user, lane)
        return not is_held

    def ended(self, write: W, revision: int, work: int) -> None:
        """Corrects the user's charge by a write's actual cost. `revision` is 0 if it has failed, which costs
        nothing. `work` is taken from its result."""
        user = write.caller.name
        lane, now_s = self.by_user.setdefault(user, _Lane()), asyncio.get_running_loop().time()
        if write.work < EXPENSIVE_WORK_MIN <= work:
            lane.remote_work = work
        is_expensive = write in lane.charged or work >= EXPENSIVE_WORK_MIN
        used_s = max(work, write.work) * _WORK_S if revision else 0.0
        if write in lane.charged:
            charged, began_s = lane.charged.pop(write)
            lane.earned_s += (min(used_s, now_s - began_s) - charged * _WORK_S) / SHARE
        elif is_expensive:
            lane.earned_s = min(max(lane.earned_s, now_s) + used_s / SHARE, now_s + BURST_S + HOLD_S_MAX)
        if revision:
            if lane.revision and revision != lane.revision + 1:
                lane.shared_until_s = now_s + SHARED_S
            elif lane.revision and now_s >= lane.shared_until_s:
                lane.earned_s = min(lane.earned_s, now_s + BURST_S)  # the user is alone: the next may go
            lane.revision = revision
        if is_expensive or lane.held:  # cheap writes alone do not keep the lane
            self._schedule(user, lane)

    def take_followers(self, failed: W) -> list[W]:
        """Removes the held writes that must not overtake a failed one: those of its stream for the same user
        or group."""
        stream, lane = failed.options.order, self.by_user.get(failed.caller.name)
        if stream is None or lane is None or not lane.held:
            return []
        owners = _owners(failed.command)
        of_stream = (held.write for held in lane.held if held.write.options.order is stream)
        followers = [write for write in of_stream if owners & _owners(write.command)]
        lane.held = deque(held for held in lane.held if held.write not in followers)
        return followers

    def _schedule(self, user: str, lane: _Lane[W]) -> None:
        """Sets the lane's timer: to release the next held write when it is earned or reaches its deadline, or
        to drop an idle lane once its debt is paid."""
        loop = asyncio.get_running_loop()
        if lane.timer is not None:
            lane.timer.cancel()
        if lane.held:
            due_s = min(lane.earned_s - BURST_S, lane.held[0].deadline_s)
            lane.timer = loop.call_at(due_s, self._resume, user, lane)
        elif not lane.charged:
            lane.timer = loop.call_at(max(lane.earned_s, loop.time()) + SHARED_S, self.by_user.pop, user)

    def _resume(self, user: str, lane: _Lane[W]) -> None:
        """Proposes the next expensive write, and the cheap ones behind it."""
        is_first = True
        while lane.held and (is_first or not lane.held[0].work):
            (write, work, _), is_first = lane.held.popleft(), False
            if work:
                _charge(lane, write, work, asyncio.get_running_loop().time())
            self._propose(write)
        self._schedule(user, lane)


def _charge(lane: _Lane[W], write: W, work: int, now_s: float) -> None:
    """Adds a write's estimated time, divided by `SHARE`, to the user's debt."""
    lane.charged[write] = work, now_s
    # Writes that reach their deadline must not build up a debt that outlasts the flood.
    owed_s = min(max(0.0, lane.earned_s - now_s), BURST_S + HOLD_S_MAX)
    lane.earned_s = now_s + owed_s + work * _WORK_S / SHARE


def _requests(data: bytes) -> list[UserDataCommand]:
    """Returns the user data commands of an encoded command or list."""
    command = Command.FromString(data)
    return [part.user_data for part in (command, *command.list.commands) if part.user_data.ListFields()]


def _sends_to_group(data: bytes) -> bool:
    return any(request.send_message.message.group_id for request in _requests(data))


def _owners(data: bytes) -> set[str]:
    return set(map(routing.owner_of, _requests(data)))
