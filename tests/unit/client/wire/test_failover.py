"""Which failures lead to another endpoint, and which to the caller."""

from __future__ import annotations

import asyncio
import time

import grpc
import pytest

from kvraft.client import (
    Client,
    DeadlineExceeded,
    GetResult,
    InternalError,
    InvalidArgument,
    KvraftError,
    OutcomeUnknown,
    PermissionDenied,
    PutResult,
    ResourceExhausted,
    Unavailable,
)
from kvraft.client.wire import batch_stream
from kvraft.v1 import pipeline_pb2
from tests.support.fakes.cell_service import fake_cells
from tests.support.fakes.kv_server import Failure, FakeNode, FakeServer, dead_endpoint

Code = grpc.StatusCode
Pair = tuple[FakeServer, FakeServer]

NO_LEADER = Failure(code=Code.UNAVAILABLE, reason="NO_LEADER")
NOT_APPLIED = Failure(code=Code.UNAVAILABLE, reason="NOT_APPLIED")
OUTCOME_UNKNOWN = Failure(
    code=Code.UNAVAILABLE, reason="OUTCOME_UNKNOWN", applied="unknown", after_applying=True
)
LOST_REPLY = Failure(code=Code.UNAVAILABLE, message="Socket closed", after_applying=True)


class Forgetful(dict[tuple[int, int], pipeline_pb2.PipelineResponse]):
    """Answers that are not kept."""

    def __setitem__(self, *_: object) -> None:
        pass


def both(pair: Pair) -> str:
    return f"{pair[0].endpoint},{pair[1].endpoint}"


def test_dead_first_endpoint_costs_only_one_attempt(server: FakeServer, node: FakeNode) -> None:
    async def run() -> None:
        async with Client(f"{dead_endpoint()},{server.endpoint}") as client:
            await client.kv.put(b"k", b"v")
            assert (await client.kv.get(b"k")).kv is not None

    asyncio.run(run())
    assert node.methods() == ["Put", "Get"]


def test_client_sticks_to_an_endpoint_until_it_fails(pair: Pair) -> None:
    first, second = pair

    async def run() -> None:
        async with Client(both(pair)) as client:
            for _ in range(3):
                await client.kv.get(b"k")
            first.node.fail("Get", NO_LEADER)
            for _ in range(3):
                await client.kv.get(b"k")

    asyncio.run(run())
    assert (len(first.node.calls), len(second.node.calls)) == (4, 3)


@pytest.mark.parametrize("failure", [NO_LEADER, NOT_APPLIED])
def test_a_write_that_was_certainly_not_applied_is_sent_again(pair: Pair, failure: Failure) -> None:
    first, second = pair
    first.node.fail("Put", failure, times=10)
    second.node.fail("Put", failure)

    async def run() -> None:
        async with Client(both(pair)) as client:
            assert (await client.kv.put(b"k", b"v")).header.member_id == 2

    asyncio.run(run())
    assert (first.node.methods(), second.node.methods()) == (["Put"] * 2, ["Put"] * 2)
    assert (first.node.revision, second.node.revision) == (0, 1)


@pytest.mark.parametrize("registers", [True, False])
def test_abandoned_write_is_not_retried_with_its_batch(
    server: FakeServer, node: FakeNode, monkeypatch: pytest.MonkeyPatch, *, registers: bool
) -> None:
    """One caller is told that nothing was applied, one is cancelled, and one goes on."""
    # The first two give up after the only attempt that is refused, and before the next one.
    monkeypatch.setattr(batch_stream, "pause_s", lambda *_: 3.0)
    node.fail("Put", NO_LEADER)

    async def run() -> None:
        async with Client(server.endpoint, timeout_s=20, register=registers) as client:
            told = asyncio.create_task(client.with_timeout(1.5).kv.put(b"told", b"v"))
            cancelled = asyncio.create_task(client.kv.put(b"cancelled", b"v"))
            patient = asyncio.create_task(client.kv.put(b"patient", b"v"))
            with pytest.raises(Unavailable) as raised:
                await told
            assert raised.value.applied == "no"
            assert len(node.batches[0].writes.commands) == 3
            cancelled.cancel()
            await asyncio.wait((cancelled,))
            await patient

    asyncio.run(run())
    assert list(node.keys) == [b"patient"]


def test_unapplied_writes_are_retried_in_order_with_a_new_request_id(pair: Pair) -> None:
    """A number belongs to the request that it was first used for."""
    first, second = pair
    first.node.fail("Put", NO_LEADER)

    async def run() -> None:
        async with Client(both(pair)) as client:
            await asyncio.gather(*(client.kv.put(b"%d" % number, b"v") for number in range(5)))

    asyncio.run(run())
    (refused,), (applied,) = first.node.batches, second.node.batches
    assert applied.writes.commands == refused.writes.commands
    assert applied.writes.request_id.sequence > refused.writes.request_id.sequence
    assert applied.writes.request_id.first_unacknowledged == applied.writes.request_id.sequence


@pytest.mark.parametrize("failure", [OUTCOME_UNKNOWN, LOST_REPLY])
def test_write_with_a_lost_response_is_retried_and_applied_once(pair: Pair, failure: Failure) -> None:
    first, second = pair
    first.node.fail("Put", failure)

    async def run() -> None:
        async with Client(both(pair)) as client:
            await client.kv.put(b"k", b"v")
            # The next call does not go to the endpoint that lost an answer.
            assert (await client.kv.get(b"k")).header.member_id == 2

    asyncio.run(run())
    assert first.node.keys[b"k"].version == 1
    assert second.node.keys == {}
    (batch,), (again, _read) = first.node.batches, second.node.batches
    assert batch.writes == again.writes


@pytest.mark.parametrize(
    "gone",
    [
        Failure(code=Code.FAILED_PRECONDITION, reason="ANSWER_ERASED", applied="unknown"),
        Failure(code=Code.RESOURCE_EXHAUSTED, reason="ANSWER_TOO_LARGE", applied="unknown"),
    ],
)
def test_retry_fails_at_once_if_the_stored_response_is_gone(pair: Pair, gone: Failure) -> None:
    first, second = pair
    first.node.answers = second.node.answers = Forgetful()
    first.node.fail("Put", LOST_REPLY)
    for each in pair:
        each.node.fail("Put", gone, times=1_000)

    async def run() -> None:
        async with Client(both(pair), timeout_s=5) as client:
            with pytest.raises(OutcomeUnknown) as told:
                await client.kv.put(b"k", b"v")
            assert told.value.reason == gone.reason
            # The node that said so works, and is kept.
            assert (await client.kv.get(b"k")).header.member_id == 2

    asyncio.run(run())
    assert (first.node.methods(), second.node.methods()) == (["Put"], ["Put", "Get"])


def test_a_leadership_transfer_that_timed_out_is_not_repeated(server: FakeServer, node: FakeNode) -> None:
    timeout = Failure(code=Code.FAILED_PRECONDITION, reason="NODE_BEHIND", applied="unknown")
    node.fail("TransferLeadership", timeout)

    async def run() -> None:
        async with Client(server.endpoint) as client:
            with pytest.raises(OutcomeUnknown, match="NODE_BEHIND"):
                await client.cluster.transfer_leadership()

    asyncio.run(run())
    assert node.methods() == ["TransferLeadership"]


def test_a_refusal_is_reported_although_grpc_hides_it_behind_a_failed_write(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Every write loses the race against the end of the stream, as is common on Windows."""

    async def fail(call: grpc.aio.StreamStreamCall, _request: object) -> None:
        async def raise_hidden() -> None:
            empty = grpc.aio.Metadata()
            raise grpc.aio.AioRpcError(Code.INTERNAL, empty, empty, "Internal error from Core")

        call._raise_for_status = raise_hidden

    async def run(endpoint: str) -> None:
        async with Client(endpoint) as client:
            with pytest.raises(PermissionDenied):
                await client.kv.get(b"k")

    monkeypatch.setattr("grpc.aio._call.StreamStreamCall._write", fail)
    monkeypatch.setattr(batch_stream, "_REFUSAL_S", 1)  # for a busy machine
    with fake_cells() as refusing:
        asyncio.run(run(refusing.endpoints))


def test_write_without_any_response_has_an_unknown_outcome(server: FakeServer, node: FakeNode) -> None:
    node.fail("Put", LOST_REPLY)
    node.fail("Put", OUTCOME_UNKNOWN, times=1_000)
    node.answers = Forgetful()

    async def run() -> None:
        async with Client(server.endpoint, timeout_s=0.5) as client:
            with pytest.raises(OutcomeUnknown) as lost:
                await client.kv.put(b"k", b"v")
            assert lost.value.applied == "unknown"

    asyncio.run(run())


def test_a_write_that_was_refused_after_an_unknown_attempt_stays_unknown(pair: Pair) -> None:
    first, second = pair
    first.node.fail("Put", Failure(code=Code.UNAVAILABLE, message="Socket closed"))
    for each in pair:
        each.node.fail("Put", NO_LEADER, times=1_000)

    async def run() -> None:
        async with Client(both(pair), timeout_s=0.5) as client:
            with pytest.raises(OutcomeUnknown):
                await client.kv.put(b"k", b"v")

    asyncio.run(run())
    assert second.node.calls


def test_write_fails_over_when_its_server_dies(pair: Pair) -> None:
    first, second = pair
    first.node.hanging.add("Put")

    async def run() -> None:
        async with Client(both(pair), timeout_s=30) as client:
            put = asyncio.create_task(client.kv.put(b"k", b"v"))
            await asyncio.to_thread(first.node.arrived.wait)
            await asyncio.to_thread(first.stop)
            assert (await put).header.member_id == 2

    asyncio.run(run())
    assert second.node.methods() == ["Put"]


def test_expired_client_registers_again(server: FakeServer, node: FakeNode) -> None:
    async def run() -> None:
        async with Client(server.endpoint) as client:
            await client.kv.put(b"k", b"v")
            node.clients.clear()
            node.clients.add(7)
            await client.kv.put(b"k", b"w")

    asyncio.run(run())
    assert [batch.writes.request_id.client_id for batch in node.batches] == [100, 100, 101]
    assert node.keys[b"k"].version == 2


def test_expired_client_does_not_retry_a_write_of_unknown_outcome(pair: Pair) -> None:
    first, second = pair

    async def run() -> None:
        async with Client(both(pair)) as client:
            await client.kv.put(b"a", b"")
            first.node.hanging.add("Put")
            put = asyncio.create_task(client.kv.put(b"k", b"v"))
            await asyncio.to_thread(first.node.arrived.wait)
            first.node.clients.clear()
            first.stop()
            with pytest.raises(OutcomeUnknown):
                await put

    asyncio.run(run())
    assert b"k" not in second.node.keys


def test_calls_that_run_together_are_batched(server: FakeServer, node: FakeNode) -> None:
    async def run() -> None:
        async with Client(server.endpoint) as client:
            await asyncio.gather(*(client.kv.put(b"%d" % number, b"") for number in range(2_500)))
            values = await asyncio.gather(*(client.kv.get(b"%d" % number) for number in range(2_500)))
            assert all(value.kv is not None for value in values)

    asyncio.run(run())
    sizes = [len(batch.writes.commands) for batch in node.batches if batch.HasField("writes")]
    assert sum(sizes) == 2_500
    assert max(sizes) == 1_000
    assert len(sizes) <= 5
    last = [batch.writes.request_id for batch in node.batches if batch.HasField("writes")][-1]
    assert last.sequence - last.first_unacknowledged <= 2


@pytest.mark.parametrize(("callers", "largest"), [(200, 200), (600, 300), (3_000, 1_000)])
def test_concurrent_calls_are_spread_evenly_over_batches_in_flight(
    server: FakeServer, node: FakeNode, callers: int, largest: int
) -> None:
    async def caller(client: Client) -> None:
        for _ in range(3):
            await client.kv.get(b"k")

    async def run() -> None:
        async with Client(server.endpoint) as client:
            await asyncio.gather(*(caller(client) for _ in range(callers)))

    asyncio.run(run())
    sizes = [len(batch.reads.keys) for batch in node.batches]
    assert sum(sizes) == 3 * callers
    assert max(sizes) == largest


def test_one_bad_command_does_not_spoil_the_others(server: FakeServer, node: FakeNode) -> None:
    violation = ("writes.commands[1].put.key", "is empty")
    node.failures["Put"].extend(
        [
            None,
            Failure(code=Code.INVALID_ARGUMENT, reason="INVALID_ARGUMENT", violations=(violation,)),
        ]
    )

    async def run() -> None:
        async with Client(server.endpoint) as client:
            calls = (client.kv.put(key, b"") for key in (b"a", b"b", b"c"))
            first, second, third = await asyncio.gather(*calls, return_exceptions=True)
            assert isinstance(second, InvalidArgument)
            assert [each.field for each in second.violations] == ["key"]
            assert not isinstance(first, BaseException)
            assert not isinstance(third, BaseException)

    asyncio.run(run())
    assert sorted(node.keys) == [b"a", b"c"]


def test_read_fails_over_when_its_server_dies(pair: Pair) -> None:
    first, _ = pair
    first.node.hanging.add("Get")

    async def run() -> None:
        async with Client(both(pair), timeout_s=30) as client:
            get = asyncio.create_task(client.kv.get(b"k"))
            await asyncio.to_thread(first.node.arrived.wait)
            await asyncio.to_thread(first.stop)
            assert (await get).header.member_id == 2

    asyncio.run(run())


def test_reads_are_retried_after_any_availability_error(pair: Pair) -> None:
    first, _ = pair
    for failure in (OUTCOME_UNKNOWN, LOST_REPLY, Failure(code=Code.CANCELLED)):
        first.node.fail("Get", Failure(code=failure.code, reason=failure.reason, applied="unknown"))

        async def run() -> None:
            async with Client(both(pair)) as client:
                assert (await client.kv.get(b"k")).header.member_id == 2

        asyncio.run(run())


@pytest.mark.parametrize("method", ["Get", "Put"])
def test_client_fails_over_from_a_hung_node(pair: Pair, method: str) -> None:
    first, second = pair
    first.node.hanging.add(method)

    async def run() -> None:
        async with Client(both(pair), timeout_s=1.0) as client:
            call = client.kv.get(b"k") if method == "Get" else client.kv.put(b"k", b"v")
            answer: GetResult | PutResult = await call
            assert answer.header.member_id == 2

    asyncio.run(run())
    assert second.node.methods() == [method]


def test_write_that_hangs_on_all_nodes_times_out_as_unknown(server: FakeServer, node: FakeNode) -> None:
    node.hanging.add("Put")

    async def run() -> None:
        async with Client(server.endpoint, timeout_s=1.0) as client:
            with pytest.raises(OutcomeUnknown) as lost:
                await client.kv.put(b"k", b"v")
            assert lost.value.reason == "DEADLINE_EXCEEDED"

    asyncio.run(run())


@pytest.mark.parametrize(
    ("failure", "kind"),
    [
        (Failure(code=Code.INVALID_ARGUMENT, reason="INVALID_ARGUMENT"), InvalidArgument),
        (Failure(code=Code.RESOURCE_EXHAUSTED, reason="OVERLOADED", retry_after_ms=70), ResourceExhausted),
        (Failure(code=Code.RESOURCE_EXHAUSTED, reason="NO_SPACE"), ResourceExhausted),
        (Failure(code=Code.INTERNAL, reason="INTERNAL", applied="unknown"), InternalError),
    ],
)
def test_non_retryable_error_reaches_the_caller(
    pair: Pair, failure: Failure, kind: type[KvraftError]
) -> None:
    first, second = pair
    first.node.fail("Put", failure)
    first.node.fail("Get", failure)

    async def run() -> None:
        async with Client(both(pair)) as client:
            with pytest.raises(kind):
                await client.kv.put(b"k", b"v")
            with pytest.raises(kind):
                await client.kv.get(b"k")

    asyncio.run(run())
    assert (first.node.methods(), second.node.methods()) == (["Put", "Get"], [])


def test_without_any_endpoint_a_call_tries_until_its_deadline_and_is_not_applied() -> None:
    async def run() -> None:
        async with Client(f"{dead_endpoint()},{dead_endpoint()}", timeout_s=0.3) as client:
            for call in (client.kv.put(b"k", b"v"), client.kv.get(b"k")):
                began_s = time.monotonic()
                with pytest.raises(Unavailable) as failed:
                    await call
                assert 0.2 < time.monotonic() - began_s < 30
                assert (failed.value.applied, failed.value.reason) == ("no", "CONNECT_FAILED")

    asyncio.run(run())


def test_call_without_a_leader_is_retried_until_its_deadline(pair: Pair) -> None:
    for server in pair:
        server.node.fail("Put", NO_LEADER, times=1000)

    async def run() -> None:
        async with Client(both(pair), timeout_s=1.0) as client:
            with pytest.raises((Unavailable, OutcomeUnknown)) as failed:
                await client.kv.put(b"k", b"v")
            # Rarely an attempt is under way at the very moment.
            assert (failed.value.reason, failed.value.applied) in {
                ("NO_LEADER", "no"),
                ("DEADLINE_EXCEEDED", "unknown"),
            }

    asyncio.run(run())
    attempts = [len(server.node.calls) for server in pair]
    # Pauses of 25 to 50, 50 to 100, 100 to 200, 200 to 400 ms and the rest, if the machine keeps up.
    assert 3 <= min(attempts) <= max(attempts) <= 7
    assert max(attempts) - min(attempts) <= 1


def test_unreached_revision_raises_deadline_exceeded(server: FakeServer, node: FakeNode) -> None:
    node.fail("Get", Failure(code=Code.DEADLINE_EXCEEDED, reason="REVISION_NOT_REACHED"), times=1000)

    async def run() -> None:
        async with Client(server.endpoint, timeout_s=1) as client:
            with pytest.raises(DeadlineExceeded) as failed:
                await client.kv.get(b"k")
            assert failed.value.reason == "REVISION_NOT_REACHED"

    asyncio.run(run())


def test_canceling_a_call_raises_cancelled_error(server: FakeServer, node: FakeNode) -> None:
    node.hanging.add("Put")

    async def run() -> None:
        async with Client(server.endpoint) as client:
            put = asyncio.create_task(client.kv.put(b"k", b"v"))
            await asyncio.to_thread(node.arrived.wait)
            put.cancel()
            with pytest.raises(asyncio.CancelledError):
                await put

    asyncio.run(run())
    assert node.methods() == ["Put"]


def test_concurrent_calls_leave_a_dead_endpoint_together(server: FakeServer, node: FakeNode) -> None:
    async def run() -> None:
        endpoints = f"{dead_endpoint()},{server.endpoint}"
        async with Client(endpoints) as client:
            await asyncio.gather(*(client.kv.put(b"%d" % number, b"") for number in range(50)))

    asyncio.run(run())
    assert len(node.keys) == 50


def test_call_on_a_closed_client_raises() -> None:
    async def run() -> None:
        client = Client("127.0.0.1:7001")
        await client.close()
        with pytest.raises(RuntimeError, match="the client is closed"):
            await client.kv.get(b"k")

    asyncio.run(run())


def test_a_timeout_must_be_positive() -> None:
    with pytest.raises(ValueError, match="timeout_s is 0"):
        Client("127.0.0.1:7001", timeout_s=0)


def test_internal_client_exception_reaches_the_callers(
    server: FakeServer, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def run() -> None:
        async with Client(server.endpoint, timeout_s=30) as client:
            with monkeypatch.context() as patch:
                patch.setattr("kvraft.client.wire.leader.LeaderTracker.heard", "not a method")
                await client.kv.put(b"k", b"v")
                with pytest.raises(InternalError, match="not callable"):
                    await client.kv.put(b"k", b"v")
            await client.kv.put(b"k", b"w")

    asyncio.run(run())


@pytest.mark.parametrize("code", [Code.INVALID_ARGUMENT, Code.UNKNOWN])
def test_a_stream_that_is_refused_after_applying_leaves_the_outcome_unknown(
    server: FakeServer, node: FakeNode, code: Code
) -> None:
    """The status is that of the stream; of the write under way it says nothing."""
    node.fail("Put", Failure(code=code, after_applying=True))

    async def run() -> None:
        async with Client(server.endpoint) as client:
            with pytest.raises(KvraftError) as failed:
                await client.kv.put(b"k", b"v")
            assert failed.value.applied == "unknown"

    asyncio.run(run())
    assert b"k" in node.keys
