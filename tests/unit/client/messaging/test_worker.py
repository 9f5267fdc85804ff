"""Workers, over the real services of one node that leads. The tests move the cluster's clock."""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import AsyncGenerator, Callable
from contextlib import aclosing, suppress
from typing import Any

import pytest

from kvraft.api.limits import DAY_MS
from kvraft.client import Aborted, AlreadyExists, Client, Job, NotFound, OutgoingMessage, SyncClient
from kvraft.client.messaging import worker
from kvraft.internal.v1.command_pb2 import Command
from kvraft.machine.users.core.registry import COMMANDS
from kvraft.machine.users.queues import dead_letters, queues
from kvraft.rpc.users.admin.message_lookup import Lookup
from kvraft.rpc.users.delivery.leasing import Leasing
from kvraft.v1.message_pb2 import LeaseMessagesRequest, LeaseMessagesResponse
from tests.cluster.support.harness import eventually
from tests.support.fakes.one_node import OneNode
from tests.support.fakes.servers import needs_nghttp2
from tests.unit.client.messaging.test_messages import with_client

KEY = {"idempotency_key": bytes(16)}


async def until(condition: Callable[[], bool]) -> None:
    async def holds() -> bool:
        return condition()

    await eventually(holds, "the condition")


async def add(client: Client, count: int) -> None:
    await client.messages.send_many(
        [OutgoingMessage(sender_id="app", to="bob", text=str(each)) for each in range(count)]
    )


def working(client: Client, **options: Any) -> aclosing[AsyncGenerator[Job, None]]:
    return aclosing(aiter(client.messages.work("bob", "phone", **options)))


async def attempts(client: Client) -> list[int]:
    return [each.attempt for each in (await client.messages.pull("bob", "phone")).deliveries]


async def lease(client: Client, **fields: Any) -> LeaseMessagesResponse:
    request = LeaseMessagesRequest(user_id="bob", device_id="phone", **fields)
    return await client._failover.call(worker._LEASE, request)


def count_leases(monkeypatch: pytest.MonkeyPatch) -> list[object]:
    """Returns a list that grows with each lease command that is applied."""
    applied: list[object] = []
    declared = COMMANDS["lease_messages"]

    def handler(space: Any, request: Any) -> Any:
        applied.append(request)
        return declared.handler(space, request)

    monkeypatch.setitem(COMMANDS, "lease_messages", declared._replace(handler=handler))
    return applied


@pytest.mark.parametrize("is_one_killed", [False, True])
def test_four_workers_run_200_jobs_once(monkeypatch: pytest.MonkeyPatch, *, is_one_killed: bool) -> None:
    async def scenario(served: OneNode, client: Client) -> None:
        runs = Counter[str]()

        async def work(*, dies: bool) -> None:
            async with working(client, lease_s=2, until_empty=True) as jobs:
                async for job in jobs:
                    runs[job.text] += 1
                    if dies and runs.total() > 20:
                        job._lease.held.clear()  # it neither extends the lease nor returns the job
                        return
                    await asyncio.sleep(0)
                    job.ack_soon()

        async def only_the_lost_job_is_left() -> bool:
            return (await client.messages.queue("bob", "phone")).queue.live <= 1

        await add(client, 200)
        workers = asyncio.gather(*(work(dies=is_one_killed and number == 0) for number in range(4)))
        if is_one_killed:
            await eventually(only_the_lost_job_is_left, "the others have finished")
            served.node.wall_ms += 2_000
        await workers
        assert len(runs) == 200
        assert runs.total() == 200 + is_one_killed
        assert (await client.messages.queue("bob", "phone")).queue.acked == 200

    leases = count_leases(monkeypatch)
    with_client(scenario)
    assert len(leases) < 300, "a job costs one write"


def test_a_job_wakes_only_one_of_the_waiting_workers(monkeypatch: pytest.MonkeyPatch) -> None:
    async def scenario(served: OneNode, _: Client) -> None:
        async with Client(served.endpoints, timeout_s=100) as client:
            waiting = [
                asyncio.create_task(anext(aiter(client.messages.work("bob", "phone")))) for _ in range(16)
            ]
            await until(lambda: served.node.queue_waiters.limit.taken == 16)
            leases.clear()
            await add(client, 2)
            await until(lambda: sum(each.done() for each in waiting) == 2)
            assert len(leases) == 2
            for each in waiting:
                each.cancel()

    leases = count_leases(monkeypatch)
    with_client(scenario)


def test_the_lease_of_a_long_job_is_extended() -> None:
    async def scenario(served: OneNode, client: Client) -> None:
        await add(client, 1)
        async with working(client, lease_s=1) as jobs:
            job = await anext(jobs)
            served.node.wall_ms += 900
            revision = served.node.revision
            await until(lambda: served.node.revision > revision)
            served.node.wall_ms += 900
            request = client.messages.work("bob", "phone")._request(may_wait=False)
            assert not (await client._failover.call(worker._LEASE, request)).deliveries
            assert await job.ack()

    with_client(scenario)


def test_a_job_that_was_leased_again_cannot_be_acknowledged() -> None:
    async def scenario(served: OneNode, client: Client) -> None:
        await add(client, 1)
        async with working(client) as slow, working(client) as other:
            first = await anext(slow)
            served.node.wall_ms += 30_000
            second = await anext(other)
            assert second.lease_revision > first.lease_revision
            assert not await first.ack()
            assert await second.ack()

    with_client(scenario)


def test_an_exception_fails_only_the_running_job() -> None:
    async def scenario(_: OneNode, client: Client) -> None:
        await add(client, 3)
        with suppress(ZeroDivisionError):
            async with working(client, max_messages=3) as jobs:
                (await anext(jobs)).ack_soon()
                await anext(jobs)
                raise ZeroDivisionError
        assert await attempts(client) == [2, 1]
        async with working(client, max_messages=3, until_empty=True) as jobs:
            assert [await job.ack() async for job in jobs] == [True, True]

    with_client(scenario)


def test_closing_the_client_sends_the_results() -> None:
    async def scenario(served: OneNode, client: Client) -> None:
        await add(client, 2)
        async with Client(served.endpoints) as other:
            jobs = aiter(other.messages.work("bob", "phone", max_messages=2))
            (await anext(jobs)).ack_soon()
        assert await attempts(client) == [1]
        await jobs.aclose()

    with_client(scenario)


def test_a_blocking_worker_retries_a_job_until_it_is_a_dead_letter() -> None:
    def work(endpoints: str) -> None:
        with SyncClient(endpoints) as client:
            for job in client.messages.work("bob", "phone", max_messages=2, until_empty=True):
                if job.text == "1":
                    job.nack(reason="broken")
                else:
                    job.ack_soon()

    async def scenario(served: OneNode, client: Client) -> None:
        await add(client, 3)
        await asyncio.to_thread(work, served.endpoints)
        (letter,) = (await client.messages.dead_letters("bob", "phone")).dead_letters
        assert (letter.message.text, letter.reason) == ("1", "broken")

    with_client(scenario)


def test_the_retry_of_an_expired_lease_returns_at_once(monkeypatch: pytest.MonkeyPatch) -> None:
    async def scenario(served: OneNode, client: Client) -> None:
        await add(client, 2)
        request = client.messages.work("bob", "phone")._request(may_wait=True)
        await client._failover.call(worker._LEASE, request)
        served.node.wall_ms += 30_000
        monkeypatch.setattr(Leasing, "_wait_in_line", None)
        assert not (await client._failover.call(worker._LEASE, request)).deliveries

    with_client(scenario)


def test_polling_an_empty_queue_writes_nothing(monkeypatch: pytest.MonkeyPatch) -> None:
    async def scenario(_: OneNode, client: Client) -> None:
        assert [job async for job in client.messages.work("bob", "phone", until_empty=True)] == []

    leases = count_leases(monkeypatch)
    with_client(scenario)
    assert leases == []


@needs_nghttp2
def test_a_lease_with_results_needs_no_task(monkeypatch: pytest.MonkeyPatch) -> None:
    async def scenario(_: OneNode, client: Client) -> None:
        await add(client, 2)
        first = await lease(client)
        monkeypatch.delattr(Leasing, "serve")
        second = await lease(client, previous_lease_revision=first.lease_revision, seqs=[1], request_id=KEY)
        assert [each.seq for each in second.deliveries] == [2]

    with_client(scenario)


def test_an_idle_worker_writes_nothing_while_others_hold_jobs(monkeypatch: pytest.MonkeyPatch) -> None:
    async def scenario(served: OneNode, client: Client) -> None:
        await add(client, 2)
        first = await lease(client, lease_duration={"seconds": 1})
        await lease(client, previous_lease_revision=first.lease_revision, seqs=[1])
        leases.clear()
        assert not (await lease(client, request_id=KEY)).deliveries
        served.node.wall_ms += 1_000  # the end of the first lease
        assert not (await lease(client, request_id=KEY, wait={"nanos": 1_000_000})).deliveries
        assert leases == []

    leases = count_leases(monkeypatch)
    with_client(scenario)


@pytest.mark.parametrize("is_numbered", [False, True])
def test_a_retry_gets_its_lease_although_no_job_is_available(*, is_numbered: bool) -> None:
    async def scenario(served: OneNode, client: Client) -> None:
        await add(client, 1)
        request_id: dict[str, Any] = KEY
        if is_numbered:
            registered = await served.node.write(
                Command(register_client={}).SerializeToString(), grows_state=True
            )
            request_id = {"client_id": registered.revision, "sequence": 1}
        first, retried = [await lease(client, request_id=request_id) for _ in range(2)]
        assert [each.seq for each in retried.deliveries] == [1]
        assert retried.lease_revision == first.lease_revision

    with_client(scenario)


@pytest.mark.parametrize("result", [{"seqs": [1]}, {"nacks": [{"seq": 1, "delay": {"seconds": 60}}]}])
@pytest.mark.parametrize("has_new_job", [False, True])
def test_a_retry_does_not_report_its_own_results_as_lost(
    result: dict[str, Any], *, has_new_job: bool
) -> None:
    async def scenario(_: OneNode, client: Client) -> None:
        await add(client, 1)
        request = result | {
            "previous_lease_revision": (await lease(client)).lease_revision,
            "request_id": KEY,
        }
        assert (await lease(client, **request)).lost_seqs == []
        if has_new_job:
            await add(client, 1)
        assert (await lease(client, **request)).lost_seqs == []

    with_client(scenario)


@pytest.mark.parametrize(
    ("message_id", "outcome"), [("old 5", "QUEUED"), ("old 350", "UNKNOWN"), ("never sent", "UNKNOWN")]
)
def test_a_lookup_reads_only_the_start_of_an_old_backlog(
    monkeypatch: pytest.MonkeyPatch, message_id: str, outcome: str
) -> None:
    async def scenario(served: OneNode, client: Client) -> None:
        await client.messages.send_many(
            [
                OutgoingMessage(sender_id="app", to="bob", text="x", message_id=f"old {each}")
                for each in range(400)
            ]
        )
        monkeypatch.setattr(queues, "MESSAGES_MAX", 20)
        (recent,) = (await client.admin.lookup_message("app", "never sent", to="bob")).devices
        assert recent.outcome.name == "NOT_FOUND"
        served.node.wall_ms += 2 * DAY_MS
        await add(client, 1)
        (old,) = (await client.admin.lookup_message("app", message_id, to="bob")).devices
        assert old.outcome.name == outcome

    with_client(scenario)


def test_a_lookup_does_not_read_the_backlog(monkeypatch: pytest.MonkeyPatch) -> None:
    async def scenario(_: OneNode, client: Client) -> None:
        await add(client, 50)
        await client.messages.send("app", to="bob", text="x", message_id="wanted")
        await add(client, 50)
        found = await client.admin.lookup_message("app", "wanted", to="bob")
        assert {each.seq for each in found.devices} == {51}

    async def pace(_: Lookup, size_bytes: int = 0) -> None:
        rows.append(size_bytes)

    rows: list[int] = []
    monkeypatch.setattr(Lookup, "_pace", pace)
    with_client(scenario)
    assert len(rows) < 10


def test_events_are_not_jobs() -> None:
    async def scenario(_: OneNode, client: Client) -> None:
        for name in ("edited", "deleted"):
            await client.messages.send("app", to="bob", text=name, message_id=name)
        runs = []
        async with working(client, max_messages=2, until_empty=True) as jobs:
            runs += [await job.ack() async for job in jobs]
        await client.messages.edit("app", "edited", to="bob", text="again")
        await client.messages.delete("app", "deleted", to="bob")
        assert (await client.messages.queue("bob", "phone")).queue.live == 2
        async with working(client, until_empty=True) as jobs:
            runs += [await job.ack() async for job in jobs]
        assert runs == [True, True]
        assert await attempts(client) == []

    with_client(scenario)


def test_closing_a_blocking_worker_lets_its_job_finish() -> None:
    def work(endpoints: str) -> list[bool]:
        with SyncClient(endpoints) as client:
            jobs, results = client.messages.work("bob", "phone", max_messages=2), []
            for job in jobs:
                jobs.close()
                results.append(job.ack())
            return results

    async def scenario(served: OneNode, client: Client) -> None:
        await add(client, 3)
        assert await asyncio.to_thread(work, served.endpoints) == [True]
        assert await attempts(client) == [1, 1]

    with_client(scenario)


def test_closing_a_blocking_worker_ends_its_wait() -> None:
    async def scenario(served: OneNode, _: Client) -> None:
        client = SyncClient(served.endpoints, timeout_s=100)
        jobs = client.messages.work("bob", "phone")
        loop = asyncio.create_task(asyncio.to_thread(list, jobs))
        await until(lambda: served.node.queue_waiters.limit.taken == 1)
        await asyncio.to_thread(jobs.close)
        assert await loop == []
        await asyncio.to_thread(client.close)

    with_client(scenario)


def test_a_worker_needs_a_device_without_a_session() -> None:
    async def scenario(_: OneNode, client: Client) -> None:
        with pytest.raises(NotFound):
            await anext(aiter(client.messages.work("bob", "unknown")))
        await add(client, 1)
        async with aclosing(aiter(client.messages.receive("bob", "phone"))) as messages:
            await anext(messages)
            with pytest.raises(AlreadyExists):
                await anext(aiter(client.messages.work("bob", "phone")))

    with_client(scenario)


def test_receivers_that_take_over_from_each_other_fail_no_job() -> None:
    async def scenario(_: OneNode, client: Client) -> None:
        await add(client, 1)
        receivers = [
            aiter(client.messages.receive("bob", "phone", fail_on_disconnect=True))
            for _ in range(dead_letters.ATTEMPTS_MAX + 1)
        ]
        messages = [await anext(each) for each in receivers]
        assert {each.delivery.attempt for each in messages} == {1}
        await messages[-1].ack()
        for each in receivers[:-1]:
            with pytest.raises(Aborted):
                await anext(each)
        await receivers[-1].aclose()

    with_client(scenario)


@pytest.mark.parametrize(
    "options", [{"lease_s": 0.5}, {"lease_s": 3_601}, {"max_messages": 0}, {"max_messages": 257}]
)
def test_invalid_options_are_refused_at_once(options: dict[str, Any]) -> None:
    async def scenario(_: OneNode, client: Client) -> None:
        with pytest.raises(ValueError, match=next(iter(options))):
            client.messages.work("bob", "phone", **options)

    with_client(scenario)
