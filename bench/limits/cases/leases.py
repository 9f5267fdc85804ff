"""Many leases and sessions, and the expiry of leases."""

from __future__ import annotations

from collections.abc import Iterable

from bench.limits.cases import keys
from bench.limits.cases.users import DEVICES, register, user_ids
from bench.limits.catalog import DESTROYS, State
from bench.limits.cell import Cell, Fields, user_data
from kvraft.api import limits

LEASE, LEASES, SESSIONS = 1, 10_000, 20_000
SESSION = {"user_id": user_ids(1)[0], "device_id": DEVICES[0]}
_DETAILS = {"gateway_address": "g" * 255, "info": bytes(1_024)}


def _sessions(users: Iterable[str]) -> list[Fields]:
    return [
        user_data("open_session", user_id=user, device_id=DEVICES[0], lease_id=LEASE, **_DETAILS)
        for user in users
    ]


@State.of(gate_scale=0.15)
async def many_sessions(cell: Cell) -> None:
    """The first of many leases has all sessions."""
    lease_ids = range(LEASE, LEASE + cell.scaled(LEASES))
    await cell.write(
        {"grant_lease": {"lease_id": each, "ttl_ms": limits.LEASE_TTL_MS_MAX}} for each in lease_ids
    )
    await register(cell, users := user_ids(cell.scaled(SESSIONS)))
    await cell.write(_sessions(users))


many_sessions.listing("ListLeases")
many_sessions.listing("ListSessions", lease_id=LEASE)
many_sessions.listing("ListQueues")
many_sessions.call("GetSession", **SESSION)
many_sessions.call("GrantLease", ttl_ms=limits.LEASE_TTL_MS_MAX)
many_sessions.call("KeepAliveLease", lease_id=LEASE)
many_sessions.call("KeepAliveLeases", lease_ids=range(1, 1_001))
many_sessions.call("OpenSession", **SESSION, lease_id=LEASE, **_DETAILS)
many_sessions.call("PreviewLifetimePolicy")
many_sessions.call("ListLargestOwners", limit=100)
many_sessions.call("CheckState")


@many_sessions.case("CloseSession")
async def one(cell: Cell) -> None:
    opened = await cell.call("OpenSession", **SESSION, lease_id=LEASE)
    await cell.call("CloseSession", **SESSION, epoch=opened.session.epoch)


@many_sessions.case("WatchSessions", DESTROYS)
async def revoke_lease(cell: Cell) -> None:
    async with cell.stream("WatchSessions") as stream:
        await stream.send(lease_id=LEASE)
        await stream.end()
        await stream.read()
        await cell.call("RevokeLease", lease_id=LEASE)
        await stream.read()


@many_sessions.case("Pipeline", DESTROYS)
async def revoke_leases(cell: Cell) -> None:
    lease_ids = range(LEASE, LEASE + min(cell.scaled(LEASES), limits.BATCH_COMMANDS_MAX))
    await cell.write({"revoke_lease": {"lease_id": each}} for each in lease_ids)


@State.of(gate_scale=0.15)
async def expiring_leases(_cell: Cell) -> None:
    """Each case builds its own data, because that falls due."""


async def _expire(cell: Cell, lease_ids: range, commands: Iterable[Fields]) -> None:
    """Grants leases, applies commands, and lets the leases expire together."""
    ttl_ms = cell.deadline_ms() - cell.now_ms()
    await cell.call("GrantLease", lease_id=lease_ids[0], ttl_ms=ttl_ms)
    await cell.write({"grant_lease": {"lease_id": each, "ttl_ms": ttl_ms}} for each in lease_ids[1:])
    deadline_ms = cell.now_ms() + ttl_ms
    await cell.write(commands)
    await cell.await_deadline(deadline_ms)


@expiring_leases.case("GrantLease", DESTROYS)
async def large_values(cell: Cell) -> None:
    put = {"value": keys.VALUE[:200_000], "lease_id": LEASE}
    puts = ({"put": {"key": keys.key(number), **put}} for number in range(cell.scaled(3_000)))
    await _expire(cell, range(LEASE, LEASE + 1), puts)


@expiring_leases.case("GrantLease", DESTROYS)
async def many_keys(cell: Cell) -> None:
    await _expire(cell, range(LEASE, LEASE + 1), keys.small_puts(cell.scaled(keys.SMALL_KEYS), LEASE))


@expiring_leases.case("GrantLease", DESTROYS)
async def sessions(cell: Cell) -> None:
    await register(cell, users := user_ids(cell.scaled(SESSIONS)))
    await _expire(cell, range(LEASE, LEASE + 1), _sessions(users))


@expiring_leases.case("GrantLease", DESTROYS)
async def many_leases(cell: Cell) -> None:
    lease_ids, value = range(LEASE, LEASE + cell.scaled(LEASES)), keys.VALUE[:60_000]
    puts = ({"put": {"key": keys.key(each), "value": value, "lease_id": each}} for each in lease_ids)
    await _expire(cell, lease_ids, puts)
