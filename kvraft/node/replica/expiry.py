"""Expiry: the leader proposes it as an ordinary log entry.

The leader checks for expired leases and due or expired messages twice a second and when a lease is due, and
for idle clients once a minute. After an erasure it also proposes removing the stored responses about users.
It only finds candidates: replicated time decides when the entry is applied. The entry names its leader's term
and has no effect in any other, because a deposed leader that resumes much later may have missed renewals. For
the same reason a new leader proposes nothing until it has applied the first entry of its term, and thus all
earlier commits.

Time comes from the leaders' batch timestamps (`leader_clock`), and never goes back in the state machine. So
an election alone does not change a lease's lifetime; a majority of clocks that is ahead may shorten it.

The sessions of a sharded cluster keep working while cell 0 is down, but their leases cannot be renewed. After
an outage, cell 0 therefore gives the holders of leases without keys `GRACE_MS` to renew them. Every
cell does the same for its gateway leases.
"""

from __future__ import annotations

from collections.abc import Iterator
from itertools import islice

from kvraft.api.errors import RequestError
from kvraft.internal.v1.command_pb2 import Command, ExpireCommand
from kvraft.machine import clients, keyed_answers, leases
from kvraft.machine.cells import shard_answers
from kvraft.machine.results import Answer
from kvraft.machine.users import due
from kvraft.machine.users.accounts import gateway_leases
from kvraft.machine.users.core.keys import BY_GATEWAY
from kvraft.node import lease_batches
from kvraft.node.core import Proposer
from kvraft.node.lease_batches import CANDIDATES_MAX
from kvraft.storage.interfaces import StateReader

CHECK_INTERVAL_MS = 500
CHECK_INTERVAL_MIN_MS = 100
"""Leases that fall due in quick succession share an entry."""
GRACE_MS = 4_000
"""Several times the longest reconnect backoff of the client libraries."""
STALL_MS = 2_000
"""A longer interval between two checks counts as an outage."""
LEASES_AT_ONCE_MAX = 5_000
"""Examined in one turn during the grace period."""
CLIENTS_INTERVAL_MS = 60_000
CLIENTS_AT_ONCE_MAX = 5_000
"""The most clients that one turn examines."""


class Expiry:
    """The expiry checks of one replica."""

    __slots__ = ("_clients_due_ms", "_grace_until_ms", "_in_flight", "_last_client", "_led_ms", "due_ms")

    def __init__(self, now_ms: int) -> None:
        self.due_ms = now_ms
        """The monotonic time of the next check."""
        self._clients_due_ms = now_ms + CLIENTS_INTERVAL_MS
        self._last_client = 0
        """The ID after which the scan of clients continues."""
        self._in_flight = 0
        """The commands of the last check that have no result yet."""
        self._led_ms: int | None = None
        """The time of the previous check, if this node was the leader then."""
        self._grace_until_ms = 0

    def tick(
        self,
        replica: Proposer,
        now_ms: int,
        stamp_ms: int,
        *,
        leaps: bool,
        corrects: bool = False,
        answers_before: int = 0,
        level: int = 0,
        is_paused: bool = False,
        slack_ms: int = 0,
    ) -> None:
        """Proposes expirations if this node leads and its last proposal has completed. `stamp_ms`: the
        timestamp that a batch would get now; if it `leaps`, even an entry that expires nothing is proposed,
        because followers report lease TTLs. `answers_before`: the revision before which stored responses
        about users are removed; 0: none. `level`: the feature level of the next entry. `corrects`: the next
        batch corrects calendar time, which tokens, moves and the archive need now. `slack_ms` extends
        the grace period on slow disks. `is_paused`: holders cannot renew, as before a finalization."""
        self.due_ms = now_ms + CHECK_INTERVAL_MS
        # After an election or a stall, holders could not renew their leases, so a grace period begins.
        if self._led_ms is None or now_ms - self._led_ms > STALL_MS:
            self._grace_until_ms = now_ms + GRACE_MS + slack_ms
        self._led_ms = now_ms if replica.knows_all_committed and not is_paused else None
        if self._in_flight or self._led_ms is None:
            return
        # The time at which the entry will be applied. The state's own clock stands still while the cell is
        # idle.
        clock_ms = max(replica.machine.clock_ms, stamp_ms)
        due_leases = leases.due(replica.state, clock_ms)
        if now_ms < self._grace_until_ms and replica.machine.shards is not None:
            due_leases = _without_grace(replica.state, islice(due_leases, LEASES_AT_ONCE_MAX))
        ended = list(islice(due_leases, CANDIDATES_MAX))
        gateways = []
        if now_ms >= self._grace_until_ms:
            gateways = list(islice(gateway_leases.due(replica.state, clock_ms), CANDIDATES_MAX))
        idle = self._idle_clients(replica.state, now_ms, clock_ms)
        user_data = (
            due.exists(replica.machine.reader(replica.state), clock_ms, level)
            or keyed_answers.has_forgettable(replica.state, clock_ms)
            or shard_answers.has_forgettable(replica.state, clock_ms)
        )
        announces = corrects or (leaps and _has_leases(replica.state))
        if not (ended or gateways or idle or user_data or announces or answers_before):
            self.due_ms = now_ms + _until_next_check_ms(replica.state, clock_ms)
            return
        first = ExpireCommand(
            lease_ids=ended,
            gateway_lease_ids=gateways,
            client_ids=idle,
            user_data=user_data,
            answers_before=answers_before,
        )
        self._propose(replica, [first, *_further_commands(replica, first, due_leases)], now_ms)

    def _propose(self, replica: Proposer, commands: list[ExpireCommand], now_ms: int) -> None:
        """Submits commands together, so that they share a log entry."""
        self._in_flight = len(commands)
        for expire in commands:
            expire.term = replica.state.applied.term  # the leader's own term (`knows_all_committed`)
            encoded = Command(expire=expire).SerializeToString()
            replica.submit(encoded, grows_state=False, now_ms=now_ms, on_answer=self._on_answer)

    def _idle_clients(self, state: StateReader, now_ms: int, clock_ms: int) -> list[int]:
        """Returns the idle clients in the next page of a scan. After the last page, it pauses for a
        minute."""
        if now_ms < self._clients_due_ms:
            return []
        seen = clients.seen_after(state, self._last_client, CLIENTS_AT_ONCE_MAX)
        idle = [client_id for client_id, seen_ms in seen if clients.is_idle(seen_ms, clock_ms)]
        if idle:
            self._last_client = idle[0] - 1  # one entry may not remove them all, so scan this page again
        elif len(seen) == CLIENTS_AT_ONCE_MAX:
            self._last_client = seen[-1][0]
        else:
            self._clients_due_ms, self._last_client = now_ms + CLIENTS_INTERVAL_MS, 0
        return idle[:CANDIDATES_MAX]

    def _on_answer(self, answer: Answer | RequestError) -> None:
        """Checks again at once after a success, because more may be due, as of a lease with many keys. After
        a failure, the next regular check finds the same candidates."""
        self._in_flight -= 1
        if not self._in_flight and isinstance(answer, Answer):
            self.due_ms = 0


def _until_next_check_ms(state: StateReader, clock_ms: int) -> int:
    """Shortens the interval if a lease falls due within it, but not for one that is in its grace period."""
    lease_id = next(leases.due(state, clock_ms + CHECK_INTERVAL_MS), None)
    lease = None if lease_id is None else leases.find(state, lease_id)
    if lease is None or lease.expires_ms <= clock_ms:
        return CHECK_INTERVAL_MS
    return max(lease.expires_ms - clock_ms, CHECK_INTERVAL_MIN_MS)


def _further_commands(
    replica: Proposer, first: ExpireCommand, due_leases: Iterator[int]
) -> Iterator[ExpireCommand]:
    """Yields the commands that continue where the first stops. There are none while the state is read from a
    slow disk, because choosing them reads many rows within one turn."""
    if replica.machine.reads_slowly:
        return
    for lease_ids in lease_batches.following(replica.state, first.lease_ids, due_leases):
        yield ExpireCommand(lease_ids=lease_ids)
    for lease_ids in lease_batches.by_sessions(replica.state, BY_GATEWAY, first.gateway_lease_ids)[1:]:
        yield ExpireCommand(gateway_lease_ids=lease_ids)


def _has_leases(state: StateReader) -> bool:
    return any(leases.scan(state, 0)) or any(gateway_leases.due(state, leases.END_OF_TIME_MS))


def _without_grace(state: StateReader, lease_ids: Iterator[int]) -> Iterator[int]:
    """Yields the leases that hold keys, such as locks, or that have already begun to end."""
    for lease_id in lease_ids:
        if leases.get(state, lease_id) is None or next(leases.attached(state, lease_id), None) is not None:
            yield lease_id
