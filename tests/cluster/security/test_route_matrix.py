"""Caller x route x event: every route gives the same permissions, idempotency and `applied` verdict.

All rows of an event go through it together, on one secured cluster. `make test` covers every pair of
values; the nightly run covers every combination.

The unary calls of `AdminService` must be forbidden to services and end users on every route, and an
administrator's write must have one audit entry.
"""

from __future__ import annotations

import asyncio
import signal
import time
from collections.abc import AsyncIterator, Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import AsyncExitStack, ExitStack, asynccontextmanager
from itertools import combinations, product
from pathlib import Path

import pytest

from kvraft.api.operations import of_rpc
from kvraft.client import SyncClient
from kvraft.v1 import admin_pb2, operation_pb2
from tests.cluster.support.fronts import front
from tests.cluster.support.harness import PATIENCE_S, Cluster, restore, run, tls_flags, until
from tests.cluster.support.inboxes import INBOXES
from tests.cluster.support.matrix_rows import (
    ADMINISTRATOR,
    END_USER,
    ROLE,
    AdminRow,
    RequestRow,
    Row,
    StreamRow,
    admin_calls,
)
from tests.cluster.support.routes import REQUEST_ROUTES

STALL_S = 0.3
"""How long writes get to reach the leader's log, before it steps down. One that is late still needs a true
verdict."""


class Deployment:
    """A secured cluster, its gateway, and the rows of the current event."""

    def __init__(self) -> None:
        self.stack, self._gateways = AsyncExitStack(), ExitStack()
        self.rows: list[Row] = []
        self.failures: dict[Row, Exception] = {}

    async def start(self, directory: Path) -> None:
        self.cluster = await self.stack.enter_async_context(Cluster(directory, auth=True))
        admin = SyncClient(self.cluster.endpoints, tls=self.cluster.auth.admin_tls, timeout_s=PATIENCE_S)
        self.admin = self.stack.enter_context(admin)
        # pytest parses each module that it imports, which is not thread-safe in Python 3.11.7.
        _ = admin.admin, admin.auth, admin.cluster, admin.groups, admin.lease, admin.messages
        self._threads = self.stack.enter_context(ThreadPoolExecutor(len(COMPLETE) // len(EVENTS)))
        self.stack.enter_context(self._gateways)
        await asyncio.to_thread(admin.sessions.register_device, "stranger", "phone")
        self.start_gateway(self.cluster.endpoints)

    def start_gateway(self, endpoints: str) -> None:
        """Replaces the gateway."""
        self._gateways.close()
        self.gateway = self._gateways.enter_context(front(endpoints, *tls_flags(self.cluster.tls)))
        for row in self.rows:
            row.disconnect()
            row.gateway = self.gateway

    async def each(self, step: Callable[[Row], object]) -> None:
        """Runs a step for all rows at once. A row that fails drops out, and the others continue."""

        def run_row(row: Row) -> None:
            try:
                step(row)
            except Exception as error:  # noqa: BLE001 - caught here, because a future loses StopIteration
                error.add_note(f"{row.caller} over {row.route}")
                self.failures[row] = error

        running = [self._threads.submit(run_row, row) for row in self.rows if row not in self.failures]
        await asyncio.gather(*map(asyncio.wrap_future, running))

    @asynccontextmanager
    async def writes_in_flight(self) -> AsyncIterator[int]:
        """Starts a write of every row while the followers are paused. Yields the leader."""
        status = self.admin.cluster.status
        await asyncio.to_thread(until, lambda: not any(m.learner for m in status().members), "all nodes vote")
        await self.each(lambda row: row.prepare())
        leader = await self.cluster.leader()
        followers = set(self.cluster.node_ids) - {leader}
        for follower in followers:
            self.cluster.signal(follower, signal.SIGSTOP)
        writing = asyncio.create_task(self.each(lambda row: row.write_once()))
        try:
            await asyncio.wait([writing], timeout=STALL_S)
            yield leader
        finally:
            for follower in followers:
                self.cluster.signal(follower, signal.SIGCONT)
            await writing

    async def run(self, event: str, cases: Sequence[tuple[str, str, str]]) -> None:
        self.failures = {}
        self.rows = [
            (StreamRow if route in INBOXES else AdminRow if caller == ADMINISTRATOR else RequestRow)(
                caller, route, self.cluster, self.admin, self.gateway
            )
            for caller, route, its_event in cases
            if its_event == event
        ]
        try:
            await self.each(lambda row: row.create())
            await self.each(lambda row: row.log_in())
            await self.each(lambda row: row.check_service())
            await EVENTS[event](self)
            await self.each(lambda row: row.check_service())
            await self.each(lambda row: row.check_admin_calls())
            await self.each(lambda row: row.delete_role())
        finally:
            for row in self.rows:
                row.disconnect()
        if self.failures:
            raise ExceptionGroup(event, list(self.failures.values()))


async def restart_gateway(deployment: Deployment) -> None:
    cluster = deployment.cluster
    # Connected to the leader alone, so that the writes are proposed, and commit after the gateway has gone.
    deployment.start_gateway(cluster.members[await cluster.leader()].client_address)
    await deployment.each(lambda row: row.check_service())
    async with deployment.writes_in_flight():
        deployment.gateway.process.terminate()
        await asyncio.to_thread(deployment.gateway.process.wait, PATIENCE_S)
    deployment.start_gateway(cluster.endpoints)
    await deployment.each(lambda row: row.check_verdict())


async def kill_leader(deployment: Deployment) -> None:
    async with deployment.writes_in_flight() as leader:
        await deployment.cluster.kill(leader)
    await deployment.each(lambda row: row.check_verdict())
    deployment.cluster.start(leader)
    await deployment.cluster.assert_equal_states()


async def expire_tokens(deployment: Deployment) -> None:
    await deployment.each(lambda row: row.log_in_briefly())
    expires_s = max(row.expires_s for row in deployment.rows)

    def has_expired() -> bool:
        """Tokens expire by replicated time, which may lag behind the wall clock after an election."""
        created = deployment.admin.groups.create("clock", "stranger")
        deployment.admin.groups.delete("clock")
        return created.group.create_time.timestamp() > expires_s

    await asyncio.to_thread(until, lambda: time.time() > expires_s and has_expired(), "the tokens expire")
    await deployment.cluster.assert_equal_states()
    await deployment.each(lambda row: row.check_refused("CREDENTIALS_INVALID"))
    await deployment.each(lambda row: row.log_in())


async def revoke_tokens(deployment: Deployment) -> None:
    reasons = {ROLE: "CREDENTIALS_INVALID", ADMINISTRATOR: "CREDENTIALS_INVALID", END_USER: "SESSION_REVOKED"}
    await deployment.each(lambda row: row.revoke())
    await deployment.each(lambda row: row.check_refused(reasons[row.caller]))
    await deployment.each(lambda row: row.log_in())


async def restore_backup(deployment: Deployment) -> None:
    old = deployment.cluster
    backup = old.directory / "backup.kvraft"
    await run(
        "kvctl", "--endpoints", old.endpoints, *tls_flags(old.auth.admin_tls), "backup", "create", backup
    )
    await deployment.each(lambda row: row.check_service())  # the restore undoes this
    await old.kill(*old.node_ids)
    restored, _ = await restore(backup, old, old.directory / "restored", "--accept-resurrection")
    deployment.cluster = await deployment.stack.enter_async_context(restored)
    await deployment.each(lambda row: row.log_in())
    await deployment.each(lambda row: row.check_restored())


CALLERS = (ROLE, END_USER)
ROUTES = (*REQUEST_ROUTES, *INBOXES)
EVENTS = {
    "gateway restart": restart_gateway,
    "leader kill": kill_leader,
    "token expiry": expire_tokens,
    "revocation": revoke_tokens,
    "restore": restore_backup,
}
ADMINISTRATION = list(product([ADMINISTRATOR], REQUEST_ROUTES, EVENTS))
COMPLETE = list(product(CALLERS, ROUTES, EVENTS)) + ADMINISTRATION
PAIRWISE = [
    (CALLERS[(i + j) % len(CALLERS)], route, event)
    for (i, route), (j, event) in product(enumerate(ROUTES), enumerate(EVENTS))
] + ADMINISTRATION

RunEvent = Callable[[str, Sequence[tuple[str, str, str]]], None]


@pytest.fixture(scope="module")
def run_event(tmp_path_factory: pytest.TempPathFactory) -> Iterator[RunEvent]:
    with asyncio.Runner() as runner:
        deployment = Deployment()
        try:
            runner.run(deployment.start(tmp_path_factory.mktemp("matrix")))
            yield lambda event, cases: runner.run(deployment.run(event, cases))
        finally:
            runner.run(deployment.stack.aclose())


def test_pairwise_route_table_covers_every_pair() -> None:
    short, complete = ({p for case in table for p in combinations(case, 2)} for table in (PAIRWISE, COMPLETE))
    assert short == complete


def test_every_unary_admin_call_is_listed() -> None:
    assert {each.DESCRIPTOR for each in admin_calls("ann")} == {
        method.input_type
        for method in admin_pb2.DESCRIPTOR.services_by_name["AdminService"].methods
        if of_rpc(method.full_name).access == operation_pb2.ACCESS_ADMIN and not method.server_streaming
    }


@pytest.mark.parametrize("event", [each for each in EVENTS if each != "gateway restart"])
def test_pairwise_route_combinations_survive_each_event(run_event: RunEvent, event: str) -> None:
    """A gateway restart is slow, so only `test_all_route_combinations_survive_each_event` has it."""
    run_event(event, PAIRWISE)


@pytest.mark.sampled
@pytest.mark.parametrize("event", EVENTS)
@pytest.mark.release(covered_by="test_pairwise_route_combinations_survive_each_event")
def test_all_route_combinations_survive_each_event(run_event: RunEvent, event: str) -> None:
    run_event(event, COMPLETE)
