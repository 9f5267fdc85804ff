"""Lease commands. All times are replicated time.

A lease ends only through a log entry, not when its time passes. Until the leader's `expire` command is
applied, the lease keeps its keys and sessions and can be renewed. Every node therefore sees it end at the
same revision, and log order alone decides a race between renewal and expiry.
"""

from __future__ import annotations

from collections.abc import Generator, Iterable, Iterator
from itertools import islice

from kvraft.api.limits import REMOVED_BYTES_MAX
from kvraft.api.reasons import Reason
from kvraft.internal.v1 import command_pb2
from kvraft.machine import features, leases, work
from kvraft.machine.leases import Lease
from kvraft.machine.results import Failed, GrantLeaseResult, RenewLeasesResult, Result, RevokeLeaseResult
from kvraft.machine.space import KvSpace
from kvraft.machine.users import administration
from kvraft.machine.users.accounts import gateway_leases, sessions
from kvraft.machine.users.core import keys
from kvraft.machine.users.core.space import SessionEnd, UserSpace
from kvraft.storage.interfaces import StateTransaction

KEYS_AT_ONCE_MAX = 10_000
"""The keys and sessions that one command ends with leases, as many as a DeleteRange. More would delay other
writes too long, so a larger lease ends over several commands."""
SESSIONS_AT_ONCE_MAX = 100
"""Sessions of gateway leases that expire in one command. Each costs as much as dozens of keys."""
_STEP_SESSIONS = work.UNPAUSED_QUEUES_MAX + 1
"""Sessions looked up between two chances to pause. Each may need a scan of its own."""

_Doomed = bytes | tuple[str, str]
"""A key, or the user and device of a session."""


def grant(space: KvSpace, command: command_pb2.GrantLeaseCommand, clock_ms: int) -> GrantLeaseResult | Failed:
    """Grants a lease. Without a requested ID, it gets the revision or the next free number."""
    state, lease_id = space.state, command.lease_id
    if lease_id and _is_taken(state, lease_id):
        return Failed(Reason.LEASE_EXISTS, lease_id)
    if not lease_id:
        lease_id = space.revision
        while leases.find(state, lease_id) is not None:  # a client chose this ID explicitly
            lease_id += 1
    ttl_ms = command.ttl_ms
    leases.add(state, Lease(lease_id, ttl_ms, clock_ms + ttl_ms, space.revision, space.caller.name))
    return GrantLeaseResult(lease_id, ttl_ms)


def _is_taken(state: StateTransaction, lease_id: int) -> bool:
    """Counts a lease that is still ending, and a gateway's: `Session.lease_id` holds either kind."""
    return leases.find(state, lease_id) is not None or gateway_leases.expiry_of(state, lease_id) is not None


def renew(
    state: StateTransaction, command: command_pb2.RenewLeasesCommand, clock_ms: int
) -> RenewLeasesResult:
    """Restarts the TTL of each lease. Renewals cannot be watched, so they take no revision."""
    return RenewLeasesResult(tuple([_renew_one(state, lease_id, clock_ms) for lease_id in command.lease_ids]))


def _renew_one(state: StateTransaction, lease_id: int, clock_ms: int) -> int:
    lease = leases.get(state, lease_id)
    if lease is None:
        return 0
    leases.move(state, lease, clock_ms + lease.ttl_ms)
    return lease.ttl_ms


def revoke(space: UserSpace, command: command_pb2.RevokeLeaseCommand) -> Generator[int, None, Result]:
    """Ends a lease now, in steps. The leader ends what exceeds the budget later (`expire`)."""
    lease = leases.get_own(space.state, command.lease_id, space.space.caller)
    if lease is None:
        return Failed(Reason.LEASE_NOT_FOUND, command.lease_id)
    doomed, has_more = yield from _next_batch(space, lease)
    # The lookup precedes any change, because a command can begin to pause only before its first.
    yield (announced := work.ahead_for_queues(len(doomed)))
    deleted = yield from _end(space, lease, doomed, has_more, announced=announced)
    administration.record_revocation(space, command.lease_id, doomed)
    return RevokeLeaseResult(deleted)


def expire(space: UserSpace, lease_ids: Iterable[int]) -> Generator[int, None, bool]:
    """Ends the expired leases among the leader's candidates, in order. One whose keys and sessions exceed the
    remaining budget waits for the next command. Returns whether anything changed."""
    due: dict[int, tuple[Lease, list[_Doomed], bool]] = {}
    left = KEYS_AT_ONCE_MAX
    for lease_id in lease_ids:
        lease = leases.find(space.state, lease_id)
        # The lease may have been renewed since the leader chose it.
        if lease is None or lease.expires_ms > space.clock_ms or lease_id in due:
            continue
        doomed, has_more = yield from _next_batch(space, lease)
        # The first lease always proceeds, so that one above the budget still ends.
        if due and (has_more or len(doomed) > left):
            break
        due[lease_id] = lease, doomed, has_more
        left -= len(doomed)
    yield (announced := work.ahead_for_queues(KEYS_AT_ONCE_MAX - left))
    for each in due.values():
        yield from _end(space, *each, announced=announced)
        if _is_spent(space, each[0], 0, 0):
            break
    return bool(due)


def expire_gateways(space: UserSpace, lease_ids: Iterable[int]) -> None:
    """Takes one step in ending those gateway leases that have expired."""
    left = SESSIONS_AT_ONCE_MAX
    for lease_id in lease_ids:
        expires_ms = gateway_leases.expiry_of(space.state, lease_id)
        if left and expires_ms is not None and expires_ms <= space.clock_ms:
            left -= _end_gateway(space, lease_id, left)


def _end_gateway(space: UserSpace, lease_id: int, count_max: int) -> int:
    """Ends sessions of a gateway lease, and with the last one the lease. Returns their number."""
    devices = list(islice(sessions.indexed(space.state, keys.BY_GATEWAY, lease_id), count_max + 1))
    for device in devices[:count_max]:
        sessions.end(space, *device, SessionEnd.EXPIRED)
    has_more = len(devices) > count_max
    gateway_leases.set_expiry(space.state, lease_id, gateway_leases.ENDING if has_more else None)
    return len(devices) - has_more


def _end_batch(space: UserSpace, lease: Lease) -> Iterator[int]:
    """Ends as much of a lease as one command may."""
    yield from _end(space, lease, *(yield from _next_batch(space, lease)), announced=0)


def end_all(space: UserSpace) -> None:
    """Ends every lease, without a limit on the work. Only for a restored state that is not serving yet."""
    for lease_id in list(leases.due(space.state, leases.END_OF_TIME_MS)):
        while (lease := leases.find(space.state, lease_id)) is not None:
            for _ in _end_batch(space, lease):
                pass
    for lease_id in list(gateway_leases.due(space.state, leases.END_OF_TIME_MS)):
        while gateway_leases.expiry_of(space.state, lease_id) is not None:
            _end_gateway(space, lease_id, KEYS_AT_ONCE_MAX)


def _next_batch(space: UserSpace, lease: Lease) -> Generator[int, None, tuple[list[_Doomed], bool]]:
    """Returns the keys and then the sessions of a lease that one command ends, and whether more remain."""
    state, lease_id = space.state, lease.lease_id
    doomed: list[_Doomed] = list(islice(leases.attached(state, lease_id), KEYS_AT_ONCE_MAX + 1))
    after = None
    while len(doomed) <= KEYS_AT_ONCE_MAX:
        devices = list(islice(sessions.indexed(state, keys.BY_LEASE, lease_id, after), _STEP_SESSIONS))
        doomed += devices
        if len(devices) < _STEP_SESSIONS:
            break
        after = devices[-1]
        yield work.ahead_for_queues(_STEP_SESSIONS)
    return doomed[:KEYS_AT_ONCE_MAX], len(doomed) > KEYS_AT_ONCE_MAX


def _is_spent(space: UserSpace, lease: Lease, work_before: int, bytes_before: int) -> bool:
    """Returns whether the sessions or the values that have ended since these counts are enough for one
    command. Each lease is counted by itself, so that a small one ends in one revision. A large one continues
    in smaller steps, because other writes may wait for the flush of each."""
    bytes_max = REMOVED_BYTES_MAX // 8 if lease.is_ending else REMOVED_BYTES_MAX
    return space.level >= features.BUDGETS and (
        space.work - work_before >= work.COMMAND_WORK_MAX
        or space.space.removed_bytes - bytes_before >= bytes_max
    )


def _end(
    space: UserSpace, lease: Lease, doomed: list[_Doomed], has_more: bool, *, announced: int
) -> Generator[int, None, int]:
    """Ends as many of these keys and sessions as one command may, and then the lease unless more remain.
    Returns the number of keys."""
    deleted, before = 0, (space.work, space.space.removed_bytes)
    for each in doomed:
        if _is_spent(space, lease, *before):
            has_more = True
            break
        if isinstance(each, bytes):
            row = space.space.get(each)
            assert row is not None, f"a key is attached to lease {lease.lease_id} but does not exist"
            space.space.delete(each, row)
            deleted += 1
            yield min(announced, 1 + work.of_row(row))  # more could start a pause after a change
        else:
            ended = sessions.end(space, *each, SessionEnd.EXPIRED)
            assert ended, f"a session belongs to lease {lease.lease_id} but does not exist"
            yield 0
    if has_more:
        leases.begin_end(space.state, lease)
    else:
        leases.remove(space.state, lease)
    return deleted
