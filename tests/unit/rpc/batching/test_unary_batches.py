"""Batched unary calls keep their own permissions, request IDs, deadlines, errors and metrics."""

from __future__ import annotations

import asyncio
import time
from contextlib import AsyncExitStack, asynccontextmanager

import grpc
import grpc.aio
import pytest
from google.rpc import error_details_pb2
from grpc_status import rpc_status

from kvraft.api import errors
from kvraft.api.errors import RequestError
from kvraft.api.reasons import Reason
from kvraft.internal.v1 import command_pb2
from kvraft.node.admission.submissions import LIST_WORK_MAX
from kvraft.node.connection_limits import ConnectionLimit
from kvraft.rpc.batching.shedding import PERIOD_MS_MAX
from kvraft.v1 import kv_pb2, kv_pb2_grpc, message_pb2, message_pb2_grpc
from tests.support.fakes.servers import needs_nghttp2
from tests.unit.rpc.secured_port import secured_port, until

pytestmark = needs_nghttp2
KEY = b"0123456789abcdef"


class Batch:
    """A secured port whose node collects calls until `release`, and several connections to it."""

    def __init__(self, port, channels):
        self.port, self.node, self.calls = port, port.node, port.calls
        self.kv = [kv_pb2_grpc.KvServiceStub(channel) for channel in channels]
        self.messages = [message_pb2_grpc.MessageServiceStub(channel) for channel in channels]
        self._collected = {}
        self.node.collect = lambda submit, **_: self._collected.setdefault(submit)
        self.node.log.clear()

    async def release(self, waiting):
        """Submits the collected calls once so many wait."""
        await until(lambda: self.calls.in_flight.taken == waiting and self._collected)
        collected, self._collected = self._collected, {}
        for submit in collected:
            submit()

    async def outcomes(self, calls, waiting=None):
        await self.release(len(calls) if waiting is None else waiting)
        return [await outcome(call) for call in calls]

    def commands(self):
        return [command_pb2.Command.FromString(command) for command, _ in self.node.log]


@asynccontextmanager
async def batch(monkeypatch):
    monkeypatch.setenv("KVRAFT_TRANSPORT", "nghttp2")
    monkeypatch.setattr("kvraft.transport.server_connection.BODY_WAIT_S", 60)
    options = [("grpc.use_local_subchannel_pool", 1)]
    async with secured_port() as port, AsyncExitStack() as stack:
        channels = [
            await stack.enter_async_context(grpc.aio.insecure_channel(port.address, options))
            for _ in range(3)
        ]
        made = Batch(port, channels)
        yield made
        await until(lambda: not made.calls.in_flight.taken)
        assert (made.node.submissions.pending_bytes.taken, made.calls.unread_bytes.taken) == (0, 0)
        assert not any(meter.in_flight for meter in made.calls.meters.calls.values())


@pytest.fixture
def run(monkeypatch):
    def run(story):
        async def within():
            async with batch(monkeypatch) as made:
                await story(made)

        asyncio.run(within())

    return run


async def outcome(call):
    """Returns the response, or the reason and verdict of the error."""
    try:
        return await call
    except grpc.aio.AioRpcError as error:
        info = error_details_pb2.ErrorInfo()
        rpc_status.from_call(error).details[0].Unpack(info)
        return info.reason, info.metadata["applied"]


def token(name):
    return (("authorization", name),)


def put(stub, key, value=b"v", *, caller="admin", timeout=None, **fields):
    return stub.Put(
        kv_pb2.PutRequest(key=key, value=value, **fields), metadata=token(caller), timeout=timeout
    )


def get(stub, key, *, caller="admin"):
    return stub.Get(kv_pb2.GetRequest(key=key), metadata=token(caller))


def send(stub, message_id, to="ann"):
    message = {
        "message_id": message_id,
        "sender_id": "bob",
        "user_id": to,
        "content_type": 1,
        "payload": b"hi",
    }
    return stub.SendMessage(message_pb2.SendMessageRequest(message=message), metadata=token("service"))


def test_writes_of_several_connections_become_one_command_without_tasks(run):
    async def story(batch):
        calls = [put(batch.kv[number % 3], b"%d" % number) for number in range(30)]
        await until(lambda: batch.calls.in_flight.taken == 30)
        assert not [task for task in asyncio.all_tasks() if "ServerCall" in repr(task.get_coro())]
        responses = await batch.outcomes(calls)
        (command,) = batch.commands()
        assert (len(command.list.commands), command.principal) == (30, "admin")
        assert len({response.header.revision for response in responses}) == 30
        meter = batch.calls.meters.calls["Put"]
        assert (meter.ended, sum(meter.seconds.counts)) == ({"OK": 30}, 30)
        assert batch.calls.meters.operations["Put"] == 30

    run(story)


def test_gets_of_several_connections_share_one_read_index(run):
    async def story(batch):
        await batch.outcomes([put(batch.kv[0], b"a", b"1"), put(batch.kv[0], b"b", b"")])
        batch.node.waits.clear()
        a, missing, b = await batch.outcomes(
            [get(batch.kv[n], key) for n, key in enumerate((b"a", b"x", b"b"))]
        )
        assert (a.kv.value, missing.HasField("kv"), b.kv.key, b.kv.value) == (b"1", False, b"b", b"")
        assert batch.node.waits == ["fresh"]

    run(story)


def test_a_batched_get_has_the_response_of_its_ordinary_handler(run):
    async def story(batch):
        grant = command_pb2.Command(grant_lease={"ttl_ms": 60_000, "lease_id": 7})
        await batch.node.write(grant.SerializeToString(), grows_state=True)
        for key, value, lease_id in ((b"a", b"", 0), (b"b", b"1", 0), (b"b", bytes(300), 7)):
            await batch.outcomes([put(batch.kv[0], key, value, lease_id=lease_id)])
        for key in (b"a", b"b", b"missing"):
            stale = kv_pb2.GetRequest(key=key, consistency="CONSISTENCY_STALE")
            assert await batch.outcomes([get(batch.kv[0], key)]) == [await batch.port.ask("admin", stale)]

    run(story)


def test_each_call_has_its_own_permissions_and_error(run):
    async def story(batch):
        kv, messages = batch.kv[0], batch.messages[0]
        calls = [
            put(kv, b"allowed"),
            put(kv, b"forbidden", caller="viewer"),
            put(kv, b"unauthenticated", caller="wrong"),
            put(kv, b""),
            put(kv, b"no lease", lease_id=77),
            send(messages, "1"),
            send(messages, "2", to="nobody"),
        ]
        refused = [await outcome(call) for call in calls[1:4]]
        assert refused == [("FORBIDDEN", "no"), ("CREDENTIALS_INVALID", "no"), ("INVALID_ARGUMENT", "no")]
        allowed, no_lease, sent, _ = await batch.outcomes([calls[0], *calls[4:]])
        assert allowed.header.revision
        assert sent.header.revision
        assert no_lease == ("LEASE_NOT_FOUND", "no")
        sizes = {command.principal: len(command.list.commands) for command in batch.commands()}
        assert sizes == {"admin": 2, "service": 2}
        ended = batch.calls.meters.calls["Put"].ended
        reasons = ("OK", "FORBIDDEN", "CREDENTIALS_INVALID", "INVALID_ARGUMENT", "LEASE_NOT_FOUND")
        assert ended == dict.fromkeys(reasons, 1)

    run(story)


def test_each_call_is_deduplicated_by_its_own_key(run):
    async def story(batch):
        keyed = {"request_id": {"idempotency_key": KEY}}
        calls = [put(batch.kv[0], b"a", **keyed), put(batch.kv[1], b"a", **keyed), put(batch.kv[0], b"b")]
        first, retry, other = await batch.outcomes(calls)
        assert first.header.revision == retry.header.revision != other.header.revision
        reused, a = await batch.outcomes([put(batch.kv[2], b"c", **keyed), get(batch.kv[0], b"a")])
        assert (reused, a.kv.version) == (("IDEMPOTENCY_KEY_REUSED", "no"), 1)

    run(story)


def test_a_call_that_expired_or_was_cancelled_while_collected_is_not_proposed(run):
    async def story(batch):
        kv = batch.kv[0]
        await batch.outcomes([put(kv, b"connect")])
        batch.node.log.clear()
        began_s = time.monotonic()
        expired, cancelled, kept = put(kv, b"expired", timeout=1), put(kv, b"cancelled"), put(kv, b"kept")
        await until(lambda: batch.calls.in_flight.taken >= 3 or time.monotonic() > began_s + 1)
        cancelled.cancel()
        assert await expired.code() is grpc.StatusCode.DEADLINE_EXCEEDED
        assert await outcome(put(kv, b"")) == ("INVALID_ARGUMENT", "no")  # follows both resets
        await batch.release(batch.calls.in_flight.taken)
        assert (await kept).header.revision
        assert [command.put.key for command in batch.commands()] == [b"kept"]

    run(story)


def test_a_token_that_is_deleted_while_calls_wait_reads_and_writes_nothing(run):
    async def story(batch):
        await batch.outcomes([put(batch.kv[0], b"secret")])
        calls = [get(batch.kv[0], b"secret", caller="service"), send(batch.messages[0], "1")]
        calls.append(send(batch.messages[1], "2"))
        await until(lambda: batch.calls.in_flight.taken == 3)
        batch.node.do(delete_principal={"principal": "service"})
        revision = batch.node.revision
        assert {verdict for _, verdict in await batch.outcomes(calls)} == {"no"}
        assert batch.node.revision == revision

    run(story)


def test_a_full_disk_refuses_the_puts_and_not_the_deletes(run):
    async def story(batch):
        await batch.outcomes([put(batch.kv[0], b"a")])
        batch.node.is_full = True
        delete = batch.kv[0].Delete(kv_pb2.DeleteRequest(key=b"a"), metadata=token("admin"))
        refused, deleted = await batch.outcomes([put(batch.kv[0], b"b"), delete])
        assert (refused, deleted.deleted) == (("NO_SPACE", "no"), True)

    run(story)


def test_an_unknown_outcome_reaches_every_call_of_the_list(run):
    async def story(batch):
        batch.node.failure = errors.outcome_unknown("the leader changed")
        calls = [put(stub, b"a") for stub in batch.kv]
        assert await batch.outcomes(calls) == [("OUTCOME_UNKNOWN", "unknown")] * 3

    run(story)


def test_calls_beyond_the_response_budget_of_a_list_are_proposed_again(run):
    async def story(batch):
        keys = [b"%d" % number for number in range(6)]
        for key in keys:
            await put(batch.kv[0], key, bytes(300_000))
        calls = [put(batch.kv[0], key, return_previous=True) for key in keys]
        await batch.release(6)
        await batch.release(4)
        responses = [await call for call in calls]
        assert [(len(each.previous.value), each.previous.version) for each in responses] == [(300_000, 1)] * 6

    run(story)


def test_unary_batches_stay_below_the_heavy_work_threshold(run):
    async def story(batch):
        works, propose = [], batch.node.propose
        batch.node.propose = lambda command, **given: (works.append(given["work"]), propose(command, **given))
        responses = await batch.outcomes([send(batch.messages[0], str(number)) for number in range(300)])
        assert len({response.header.revision for response in responses}) == 300
        assert len(works) == 3
        assert max(works) < LIST_WORK_MAX

    run(story)


def test_a_connection_has_only_its_share_of_the_pending_bytes(run):
    async def story(batch):
        batch.node.submissions.pending_bytes = ConnectionLimit(10_000)
        greedy = [put(batch.kv[0], b"%d" % number) for number in range(6)]
        await until(lambda: batch.calls.meters.calls["Put"].ended["OVERLOADED"] == 2)
        *outcomes, other = await batch.outcomes([*greedy, put(batch.kv[1], b"other")], waiting=5)
        assert outcomes.count(("OVERLOADED", "no")) == 2
        assert other.header.revision

    run(story)


@pytest.mark.parametrize("size_bytes", [1, 20_000])
@pytest.mark.parametrize("has_expired", [True, False])
def test_writes_are_shed_only_after_many_with_a_similar_timeout_have_expired(run, size_bytes, has_expired):
    async def story(batch):
        node, may_finish, write = batch.node, asyncio.Event(), batch.node.write
        began_ms = now_ms = int(1000 * time.monotonic())
        node.now_ms, node.collect = lambda: now_ms, lambda submit, **_: submit()

        async def slow_write(*arguments, **options):
            await may_finish.wait()
            return await write(*arguments, **options)

        async def start(timeouts_s):
            may_finish.clear()
            ahead_s = (now_ms - began_ms) / 1000
            calls = [put(batch.kv[0], b"k", bytes(size_bytes), timeout=ahead_s + each) for each in timeouts_s]
            await until(
                lambda: batch.calls.in_flight.taken + sum(call.done() for call in calls) == len(calls)
            )
            return calls

        node.write = slow_write
        calls = await start([300] * 40)
        now_ms += 500_000 * has_expired
        for call in calls:
            call.cancel()
        await outcome(put(batch.kv[0], b""))  # arrives after the cancellations
        may_finish.set()
        await until(lambda: not batch.calls.in_flight.taken)
        now_ms = began_ms + PERIOD_MS_MAX
        calls = await start([300, 3_000] * 40)
        may_finish.set()
        refused = [await outcome(call) == ("OVERLOADED", "no") for call in calls]
        assert sum(refused[0::2]) >= 20 if has_expired else not any(refused)
        assert not any(refused[1::2])
        assert sum(node.overload.refusals.values()) == sum(refused)

    run(story)


@pytest.mark.parametrize(
    ("refusal", "is_shed"),
    [(errors.overloaded("another cell is busy"), True), (RequestError.of(Reason.NO_SPACE), False)],
)
def test_only_refusals_for_overload_make_large_writes_count_as_in_vain(run, refusal, is_shed):
    async def story(batch):
        now_ms, decoded = 0, []
        batch.node.now_ms = lambda: now_ms

        async def write(command, **_):
            decoded.append(command)
            raise refusal.with_traceback(None)

        batch.node.write = write
        for _ in range(80):
            assert await outcome(put(batch.kv[0], b"k", bytes(20_000))) == (refusal.reason.name, "no")
            now_ms += PERIOD_MS_MAX // 40
        assert (len(decoded) < 80) == is_shed

    run(story)
