"""PipelineService: concurrent batches of commands and reads on one stream.

Each batch runs in its own task, so responses are sent as they become ready. `kvraft.rpc.batching.outbox`
buffers them for the one task that writes.
"""

# ruff: noqa: N802 - gRPC names the methods

from __future__ import annotations

import asyncio
import time
from collections.abc import AsyncIterator, Iterable, Iterator

from kvraft.api import request_limits
from kvraft.api.errors import RequestError
from kvraft.api.reasons import Reason
from kvraft.machine import shards
from kvraft.machine.results import ListResult, UserDataResult
from kvraft.node.cells.parts import ListOptions, Order
from kvraft.node.serving import Serving
from kvraft.node.writes.overload import Cause
from kvraft.rpc.admission.calls import CALL, Call, set_deadline
from kvraft.rpc.admission.gate import Gate, dropped_response_error
from kvraft.rpc.admission.redaction import visible_error
from kvraft.rpc.admission.sending import send_held
from kvraft.rpc.auth import write_quota
from kvraft.rpc.auth.logout import wait_for_reissue
from kvraft.rpc.batching import batch_call, pipeline_requests
from kvraft.rpc.batching.earlier_attempts import EarlierAttempts
from kvraft.rpc.batching.interim import InterimResponses
from kvraft.rpc.batching.outbox import Outbox
from kvraft.rpc.core.context import Context
from kvraft.rpc.core.continuation import BatchWriter
from kvraft.rpc.core.failures import request_error_of
from kvraft.rpc.core.freshness import until_fresh
from kvraft.rpc.core.header import ResponseHeaders
from kvraft.rpc.core.meters import CANCELLED, SUCCEEDED
from kvraft.rpc.core.rules import check_consistency, invalid
from kvraft.rpc.kv.deadlines import Deadlines, advance_time
from kvraft.rpc.kv.key_pages import stored_key
from kvraft.rpc.users.feeds import push_completion
from kvraft.v1 import pipeline_pb2
from kvraft.v1.common_pb2 import CONSISTENCY_LINEARIZABLE
from kvraft.wire.status import fill_error

REFUSAL_DELAY_S = 0.1
"""A library sends its next batch as soon as one has ended, and refusing one costs its validation."""
_parse_request = request_limits.parser(pipeline_pb2.PipelineRequest)


class _Writes:
    """What the write batches of one stream share."""

    __slots__ = ("earlier", "order", "validating", "writer")

    def __init__(self, node: Serving) -> None:
        self.order = Order()
        self.validating = asyncio.Lock()
        self.writer = BatchWriter(node)
        self.earlier = EarlierAttempts(node)


class PipelineServicer:
    """Serves the pipelines of one node."""

    def __init__(self, node: Serving, headers: ResponseHeaders, gate: Gate) -> None:
        self._node = node
        self._headers = headers
        self._gate = gate

    async def BatchCall(self, request: pipeline_pb2.BatchCallRequest, context: Context) -> None:
        await batch_call.serve(self._gate, request, context)

    async def Pipeline(self, requests: AsyncIterator[bytes], context: Context) -> None:
        """Sends the responses that the stream's batches produce. If the credentials lapse, the stream ends
        only after the batches in flight have their results."""
        call, outbox = CALL.get(), Outbox()
        reader = asyncio.create_task(self._serve(requests, outbox))
        reader.add_done_callback(lambda _: outbox.close())
        try:
            async for answer, is_final in outbox:
                await send_held(context, answer)
                outbox.sent(answer)
                if not is_final:
                    continue
                outbox.window.release()
                call.in_flight -= 1
                if call.lapse is not None and not call.in_flight:
                    raise call.lapse_error()
            reader.result()
        finally:
            reader.cancel()
            await asyncio.wait((reader,))
            outbox.clear()

    async def _serve(self, requests: AsyncIterator[bytes], outbox: Outbox) -> None:
        """Starts a task for each batch, until the client closes its side and all have finished. An invalid
        request raises RequestError, but only after the earlier batches have their responses."""
        failure: RequestError | None = None
        call, writes = CALL.get(), _Writes(self._node)
        batches = asyncio.TaskGroup()
        try:
            async with batches:
                try:
                    async for encoded in requests:
                        read_s = time.monotonic()
                        await outbox.window.acquire()
                        request, refusal = _parse(encoded)
                        del encoded  # an idle stream must not keep it
                        call.in_flight += 1
                        call.last_tag = request.tag
                        batches.create_task(self._serve_batch(request, refusal, read_s, outbox, writes))
                # Raised inside the task group, it would cancel the batches in flight.
                except RequestError as error:
                    failure = error
        except asyncio.CancelledError as cancellation:
            # The task keeps it, and its frames refer to the task. That cycle would keep the connection.
            del batches
            raise cancellation.with_traceback(None) from None
        if failure is not None:
            raise failure

    async def _serve_batch(
        self,
        request: pipeline_pb2.PipelineRequest,
        refusal: RequestError | None,
        read_s: float,
        outbox: Outbox,
        writes: _Writes,
    ) -> None:
        """Executes one batch and queues its response. A failure becomes that response's error."""
        interim = None
        response = pipeline_pb2.PipelineResponse(tag=request.tag)
        call, kind = CALL.get(), request.WhichOneof("batch")
        meter, outcome = call.meters.calls[f"Pipeline.{kind}"], CANCELLED
        running = meter.begin(lambda: request.trace_parents)
        try:
            match kind:
                case "writes":
                    if request.timeout_ms:
                        set_deadline(read_s + request.timeout_ms / 1000 - time.monotonic())
                    if request.dropped_writes and not call.is_end_user:
                        self._node.overload.count(Cause.DEADLINE, request.dropped_writes)
                    call.meters.batch_commands.note(len(request.writes.commands))
                    await outbox.until_room()
                    if request.writes.allow_interim and self._node.cells.is_sharded:
                        interim = InterimResponses(request, call, self._headers, outbox)
                    revision = await self._write(
                        request.writes, response, ListOptions(writes.order, on_progress=interim), writes
                    )
                case "reads":
                    revision = await self._read(request.reads, response, outbox)
                case _:
                    raise refusal or invalid("batch", "is empty; set either `writes` or `reads`")
            outcome = SUCCEEDED
        except Exception as error:  # noqa: BLE001 - fails this batch only
            failure = request_error_of(error, self._node.fail, "Pipeline")
            outcome = failure.reason.name
            fill_error(response.error, visible_error(failure, call))
            revision = self._node.revision
        finally:
            meter.end(outcome, running)
            if interim is not None:
                interim.is_open = False
        response.header.CopyFrom(self._headers.at(revision))
        answer = response.SerializeToString()
        if not call.hold(len(answer)):
            answer = _dropped_response(request, response, call)
        outbox.put(answer)

    async def _write(
        self,
        batch: pipeline_pb2.WriteBatch,
        response: pipeline_pb2.PipelineResponse,
        options: ListOptions,
        writes: _Writes,
    ) -> int:
        """Validates and proposes a write batch, and fills in its results. Returns the revision."""
        may_be_retry = writes.earlier.may_exist(batch)
        async with writes.validating:  # later batches of the stream stay behind one that takes several steps
            _verify_batch()
            builder = pipeline_requests.ListBuilder(batch)
            with write_quota.batch():
                while not builder.step(self._node.state):
                    await asyncio.sleep(0)
                    _verify_batch()
            write, freeing = builder.result()
        may_be_split = not batch.allow_partial and builder.may_be_split(self._node.cells.is_sharded)
        try:
            answer = await writes.writer.write(
                write, allow_partial=batch.allow_partial, options=options, may_be_split=may_be_split
            )
        except RequestError as error:
            if error.reason is Reason.NO_SPACE:
                # The client can then resend the commands that free space without the others.
                refused = set(range(len(batch.commands))).difference(freeing)
                response.error.refused_positions.extend(sorted(refused))
            elif error.reason is Reason.CALLER_CHANGED:
                _verify_batch()
            elif error.reason is Reason.OVERLOADED:
                await asyncio.sleep(REFUSAL_DELAY_S)
            raise
        result = answer.result
        assert isinstance(result, ListResult), result
        response.MergeFromString(pipeline_requests.write_results(batch.commands, result.answers, CALL.get()))
        if batch.tracks_attempts:
            writes.earlier.mark_stored(batch, result.answers, response.results)
        elif may_be_retry:
            writes.earlier.doubt_retry(batch, result.answers, response.results)
        writes.earlier.has_responded = True
        if freeing:  # revocations and push leases never grow the state, so other batches skip this
            await wait_for_reissue(self._node, result.answers)
            if self._node.cells.is_sharded and (leases := _push_leases(result, freeing)):
                entries = (
                    (each, batch.commands[at].user_data.lease_push_entries)
                    for at in leases
                    for each in response.results[at].user_data.lease_push_entries.entries
                )
                await push_completion.complete(self._node.cells.read_available, entries)
        return answer.revision

    async def _read(
        self, batch: pipeline_pb2.ReadBatch, response: pipeline_pb2.PipelineResponse, outbox: Outbox
    ) -> int:
        """Fills in the values of a read batch, and returns their revision."""
        _verify_batch()
        pipeline_requests.check_reads(batch)
        revision, values, is_in_doubt = await self._read_keys(batch, outbox)
        if is_in_doubt:
            revision, values, _ = await self._read_keys(
                batch, outbox, await advance_time(self._node, batch.owner)
            )
        response.MergeFromString(values)
        return revision

    async def _read_keys(
        self, batch: pipeline_pb2.ReadBatch, outbox: Outbox, least_ms: int = 0
    ) -> tuple[int, bytes, bool]:
        """Returns the revision and the encoded values of a read batch, and whether one may have expired."""
        node, owner_id, prefix = self._node, batch.owner, stored_key(batch.owner, b"")
        shard, row_keys = (
            shards.of_owner(owner_id) if owner_id else shards.HOME,
            [prefix + key for key in batch.keys],
        )
        check_consistency(batch.consistency, batch.min_revision)
        if was_served := node.cells.serves_shard(shard):
            await until_fresh(node, batch.consistency, batch.min_revision)
        await outbox.until_room()
        rows: Iterator[bytes | None]
        if was_served and node.cells.serves_shard(shard):
            # Nothing is awaited from here on, so all values are of one revision.
            revision, rows = node.revision, map(node.state.get, row_keys)
            deadlines = Deadlines(node, batch.consistency, max(least_ms, node.clock_ms))
        else:  # another cell is always read linearizably
            node.cells.proxied["read"] += 1
            found = await node.cells.read_shard(shard, row_keys)
            revision = found.revision
            rows = (row.value if row.HasField("value") else None for row in found.rows)
            deadlines = Deadlines(
                node, CONSISTENCY_LINEARIZABLE, max(least_ms, found.clock_ms), is_remote=True
            )
        _verify_batch()
        values = pipeline_requests.read_results(batch.keys, map(deadlines.visible, rows))
        return revision, values, deadlines.is_in_doubt


def _parse(encoded: bytes) -> tuple[pipeline_pb2.PipelineRequest, RequestError | None]:
    """Returns a request. For one with a field beyond its limit, returns only the tag, and the error. Raises
    RequestError for any other fault."""
    try:
        return _parse_request(encoded), None
    except RequestError as error:
        if error.field is None:
            raise
        tag = request_limits.integer_field(encoded, pipeline_pb2.PipelineRequest.TAG_FIELD_NUMBER)
        return pipeline_pb2.PipelineRequest(tag=tag), error.with_traceback(None)


def _push_leases(result: ListResult, positions: Iterable[int]) -> list[int]:
    """Returns the positions whose commands have leased push entries."""
    return [
        at
        for at in positions
        if isinstance(each := result.answers[at].result, UserDataResult) and each.kind == "lease_push_entries"
    ]


def _verify_batch() -> None:
    """Refuses one batch if the stream's credentials have lapsed. Other batches still get their results."""
    call = CALL.get()
    try:
        call.verify()
    except RequestError:
        # Retryable if there was a token: the client may open its next stream with a newer one.
        is_anonymous = call.lapse is not None and call.lapse.reason is Reason.CREDENTIALS_MISSING
        raise RequestError.of(Reason.CREDENTIALS_MISSING if is_anonymous else Reason.CALLER_CHANGED) from None


def _dropped_response(
    request: pipeline_pb2.PipelineRequest, response: pipeline_pb2.PipelineResponse, call: Call
) -> bytes:
    """Returns an error response in place of one that exceeds the connection's limit of unread bytes. A write
    may have been applied, whereas a read can simply be retried."""
    failure = dropped_response_error(call, reads_only=not request.HasField("writes"))
    instead = pipeline_pb2.PipelineResponse(tag=response.tag, header=response.header)
    fill_error(instead.error, visible_error(failure, call))
    return instead.SerializeToString()
