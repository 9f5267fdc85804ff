"""Admission control for the client port: every operation passes `admit`.

Every call enters here, except the unary calls that `unary_batches` serves without a task.

The gate counts each call against its connection's share, decodes its request, admits it, and accounts for its
answer. Whatever a handler raises ends here, as a status with a reason. What a request carries (commands of a
batch, operations of a transaction, frames of a stream) is admitted where it is read. `kvraft.api.operations`
has a row for each.

To gRPC every method is one whose requests are a stream: then a handler begins with the headers, and not with
the first message, so that who is refused need not send it.

Every call whose answers are a stream begins with its headers. By itself gRPC sends them with the first
answer, and a caller that opens a stream before it has something to send, or a watch on which nothing happens,
would not know whether it was accepted; clients of some languages wait for that before they go on.
"""

from __future__ import annotations

import asyncio
import inspect
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping
from functools import partial
from typing import Any, cast

import grpc
import grpc.aio
import structlog
from google.protobuf.message import DecodeError, Message

from kvraft.api import errors
from kvraft.api.errors import RequestError
from kvraft.api.operations import Operation, of_rpc, operations
from kvraft.api.reasons import UNREAD, Reason
from kvraft.node import levels
from kvraft.rpc import old_clients
from kvraft.rpc.callers import Refused
from kvraft.rpc.calls import CALL, SMALL_ANSWER_BYTES, Call, Calls
from kvraft.rpc.context import CallerContext, Context, UnaryContext
from kvraft.rpc.failures import request_error_of
from kvraft.rpc.meters import GIVEN_UP, SUCCEEDED
from kvraft.rpc.redaction import redact, visible_error
from kvraft.storage.errors import StorageError
from kvraft.v1 import kv_pb2, media_pb2, message_pb2, operation_pb2, pipeline_pb2
from kvraft.wire.servers import Server
from kvraft.wire.status import to_status

Decode = Callable[[bytes], Any]
Encode = Callable[[Any], bytes]
Behavior = Callable[[Any, Context], Any]
UnaryBehavior = Callable[[Any, UnaryContext], Any]
Judge = Callable[[Call, Operation], Awaitable[None]]
Audit = Callable[[Operation, Message], Awaitable[None]]

HEADERS_MAX = 100
"""Of a call. gRPC keeps each apart for as long as the call lives, so that a thousand empty ones cost as much
as a request of a hundred KiB."""
LEADER_PROBE_KEY = b"\x00"
"""Released client libraries read this key to wait for an election, whatever their permissions."""
CARRIED_ANSWER_BYTES = 1 << 10
"""The response size that a BatchCall reserves for each of its calls. Larger responses are accounted for."""

_log = structlog.get_logger(__name__)
_OPERATIONS = operations()
_PULL = _OPERATIONS[message_pb2.PullMessagesRequest]
_PIPELINE = _OPERATIONS[pipeline_pb2.PipelineRequest]
_UPLOAD = _OPERATIONS[media_pb2.UploadMediaRequest]
"""The only client stream. Its first request is admitted, and its handler reads the others."""
_SEND_FAILURES = (Reason.SLOW_READER, Reason.OVERLOADED)
_OF_GRPC = Operation(
    name="gRPC",
    owners=(),
    resource=operation_pb2.RESOURCE_NODE,
    access=operation_pb2.ACCESS_READ,
    grows=False,
    changes_state=False,
    is_repeatable=True,
)
"""What the services are that the contract has not: health and reflection."""


def admit(operation: Operation, request: Message, call: Call, count: int = 1) -> None:
    """Lets an operation of a client in. Each passes here once with its request, whichever way it came; the
    puts of a batch pass together, with the batch and their count, and so do its deletes. Raises
    RequestError."""
    call.meters.operations[operation.name] += count
    _enter(operation, request, call)
    if call.judgement is not None and call.judgement.pace is not None and operation.is_limited:
        call.judgement.pace.take(count)
    if operation.access == operation_pb2.ACCESS_NODE:
        raise RequestError(
            Reason.INVALID_ARGUMENT, "is an internal command that clients cannot send", field=""
        )


def admit_part(part: Message) -> None:
    """Lets in what the running call carries: a command, an operation of a transaction, a frame. Raises
    RequestError."""
    admit(_OPERATIONS[type(part)], part, CALL.get())


def _enter(operation: Operation, request: Message | None, call: Call) -> None:
    if call.judgement is not None and operation is not _OF_GRPC:
        try:
            call.judgement.check(operation, request)
        except RequestError as refusal:
            _log_refusal(call, operation, refusal)
            raise
    if operation.resource != operation_pb2.RESOURCE_NODE and (shut := call.shut()) is not None:
        raise shut
    if operation.since and operation.since > (level := call.level()):
        raise levels.too_low(operation.since, level)


def _log_refusal(call: Call, operation: Operation, refusal: RequestError) -> None:
    """Logs who was refused what: of end users, that it was one."""
    if isinstance(call.judgement, Refused) and call.judgement.cause:
        # The cause is part of the event, so that the log's rate limit applies to each cause separately.
        event = f"refused: {call.judgement.cause}"
    else:
        event = "refused"
    principal = "an end user" if call.is_end_user else call.caller.name
    _log.warning(event, principal=principal, method=operation.name, reason=refusal.reason.name)


def _is_unprivileged_probe(operation: Operation, request: Message, call: Call) -> bool:
    """Returns whether an authenticated caller reads `LEADER_PROBE_KEY` without permission to see it."""
    if call.judgement is None or type(request) is not kv_pb2.GetRequest or request.key != LEADER_PROBE_KEY:
        return False
    try:
        call.judgement.check(operation, request)
    except RequestError as refusal:
        return refusal.reason is Reason.FORBIDDEN and call.shut() is None
    return False


async def _nothing_is_audited(_: Operation, __: Message) -> None: ...


async def _nobody_is_asked(_: Call, __: Operation) -> None: ...


class CarriedContext:
    """Base class of the context of a unary call that a BatchCall carries."""

    __slots__ = ()


class Gate(grpc.GenericRpcHandler):
    """Stands for a server in `add_...Servicer_to_server`, and is that server's one handler: gRPC waits for
    the next call of every registered method apart, which costs each call as much as there are methods."""

    def __init__(
        self,
        server: Server,
        *,
        shut: Callable[[], RequestError | None] = lambda: None,
        level: Callable[[], int] = lambda: levels.OWN.level_max,
        judge: Judge = _nobody_is_asked,
        audit: Audit = _nothing_is_audited,
        on_storage_error: Callable[[StorageError], None],
    ) -> None:
        """`shut`: what every operation is answered just now, but for those about the node itself. `level`:
        the feature level of the cluster. `judge`: what a caller shows, and may do. `audit`: remembers what
        is asked of operations that want it. `on_storage_error`: the disk failed under a request, and the node
        must stop."""
        self.calls = Calls(shut, level)
        self._judge = judge
        self._audit = audit
        self._on_storage_error = on_storage_error
        self.names: list[str] = []
        """Full names of the services, in the order in which they were added."""
        self._handlers: dict[str, grpc.RpcMethodHandler[Any, Any]] = {}
        self._unknown = self._refusing(RequestError.of(Reason.UNIMPLEMENTED))
        what = f"the call has too many headers; at most {HEADERS_MAX} are allowed"
        self._overladen = self._refusing(RequestError(Reason.INVALID_ARGUMENT, what))
        server.add_generic_rpc_handlers((self,))

    def add_generic_rpc_handlers(self, _: object) -> None:
        """Does nothing: the generated code names each method in its other call."""

    def add_registered_method_handlers(
        self, service: str, handlers: Mapping[str, grpc.RpcMethodHandler[Any, Any]]
    ) -> None:
        """Adds a service. Called by the generated code. Raises MissingRowError."""
        self.names.append(service)
        for method, handler in handlers.items():
            self._handlers[f"/{service}/{method}"] = self._guarded(f"{service}.{method}", handler)

    def service(self, details: grpc.HandlerCallDetails) -> grpc.RpcMethodHandler[Any, Any]:
        """Returns the handler of a call. Called by gRPC."""
        if len(details.invocation_metadata) > HEADERS_MAX:
            return self._overladen
        return self._handlers.get(details.method, self._unknown)

    def handler(self, path: str) -> Any:
        """Returns the handler of a call that another cell forwards."""
        return self._handlers.get(path, self._unknown)

    def unary(self, path: str) -> UnaryBehavior:
        """Returns what serves a unary call of the contract that another call carries, or refuses it."""
        handler: Any = self._handlers.get(path)
        is_served = handler is not None and not handler.response_streaming and path.startswith("/kvraft.")
        is_served = is_served and not path.endswith(f"/{_UPLOAD.name}")
        return cast(UnaryBehavior, handler.stream_unary if is_served else self._unknown.stream_stream)

    def _refusing(self, error: RequestError) -> grpc.RpcMethodHandler[Any, Any]:
        """Returns the handler of calls that are not served."""

        async def refuse(_: object, __: Context) -> None:
            raise error.with_traceback(None)

        handler: grpc.RpcMethodHandler[Any, Any] = grpc.stream_stream_rpc_method_handler(
            self._answering_errors("refused", refuse, is_timed=False)
        )
        return handler

    def _guarded(self, name: str, handler: Any) -> grpc.RpcMethodHandler[Any, Any]:
        operation = of_rpc(name) if name.startswith("kvraft.") else _OF_GRPC
        decode, encode = _decoder(name, handler.request_deserializer), handler.response_serializer
        if not handler.response_streaming:
            serve = self._unary(operation, handler.unary_unary or handler.stream_unary, decode, encode)
            return grpc.stream_unary_rpc_method_handler(serve)
        if handler.request_streaming:
            serve = self._streams(operation, handler.stream_stream)
            return grpc.stream_stream_rpc_method_handler(serve, decode, _bytes_or(encode))
        serve = self._stream(operation, handler.unary_stream, decode)
        return grpc.stream_stream_rpc_method_handler(serve, None, _bytes_or(encode))

    async def _called(self, context: Context, operation: Operation, *, is_stream: bool = False) -> Call:
        """Returns a call that begins, with what its caller may do. Raises RequestError."""
        call = self.calls.enter(context)
        call.is_stream = is_stream
        if operation is not _OF_GRPC:
            await self._judge(call, operation)
        return call

    def _unary(self, operation: Operation, behavior: Behavior, decode: Decode, encode: Encode) -> Behavior:
        may_wait = operation == _PULL
        is_adapted = operation.name in old_clients.ADAPTED_RPCS

        async def serve(_: object, context: Context) -> bytes:
            call = await self._called(context, operation)
            request = decode(await _read_one(context))
            call.verify()
            if not (is_probe := _is_unprivileged_probe(operation, request, call)):
                admit(operation, request, call)
            if operation.is_audited:
                await self._audit(operation, request)
                call.verify()
            if may_wait:
                self.calls.streams.add(call)
            try:
                response = await behavior(request, context)
            except RequestError as error:
                if error.applied == "no":
                    call.verify()  # an error may disclose state too
                raise
            finally:
                self.calls.streams.discard(call)
            if not operation.changes_state:
                call.verify()
            if is_probe:
                response.ClearField("kv")
            if call.is_end_user:
                redact(response, context)
            if is_adapted:
                old_clients.adapt(response, context)
            answer = encode(response)
            if len(answer) > CARRIED_ANSWER_BYTES and not call.hold(_charge(answer, context)):
                raise not_kept(call, reads_only=not operation.changes_state)
            return answer

        return self._answering_errors(operation.name, serve, is_timed=operation != _UPLOAD)

    def _stream(self, operation: Operation, behavior: Behavior, decode: Decode) -> Behavior:
        """Returns the handler of a call that answers one request with a stream."""

        async def serve(_: object, context: Context) -> None:
            try:
                call = await self._called(context, operation, is_stream=True)
                self.calls.streams.add(call)
                request = decode(await _read_one(context))
                call.verify()
                admit(operation, request, call, 1 if operation.access else 0)  # else its parts count
            except RequestError as refusal:
                raise _unread(refusal) from None
            if operation.is_audited:
                await self._audit(operation, request)
            await _send_headers(context)
            await _answer(behavior(request, context), context)

        return self._answering_errors(operation.name, serve, is_timed=False)

    def _streams(self, operation: Operation, behavior: Behavior) -> Behavior:
        """Returns the handler of a call that answers a stream with a stream, and admits what it reads."""

        async def serve(requests: Any, context: Context) -> None:
            try:
                call = await self._called(context, operation, is_stream=True)
                _enter(operation, None, call)
            except RequestError as refusal:
                raise _unread(refusal) from None
            self.calls.streams.add(call)
            await _send_headers(context)
            if operation == _PIPELINE:  # verifies each batch itself, and counts those in flight
                await behavior(requests, context)
                return
            try:
                await _answer(behavior(_VerifiedRequests(requests, call), context), context)
            except RequestError as error:
                if operation.changes_state and error.reason in _SEND_FAILURES:
                    raise error.in_doubt() from None  # acknowledgements or renewals may be unconfirmed
                raise

        return self._answering_errors(operation.name, serve, is_timed=False)

    def _answering_errors(self, name: str, serve: Behavior, *, is_timed: bool) -> Behavior:
        """Returns a handler whose exceptions become statuses. Cancellation passes: the caller is gone. Calls
        are counted by `name`.

        Its frames go when it ends its call. gRPC keeps the exception of an abort with the call, until a
        collection, which is rare (`kvraft.server.main`); its traceback would keep the frames, and these the
        request and the answer."""

        meter = self.calls.meters.calls[name]

        async def letting_go(requests: Any, context: Context) -> Any:
            running = meter.begin(partial(parents_in, context) if is_timed else None)
            outcome = GIVEN_UP
            try:
                try:
                    answer = await serve(requests, context)
                    outcome = SUCCEEDED
                    return answer
                except grpc.aio.AbortError:
                    raise
                except asyncio.CancelledError:
                    if (call := CALL.get(None)) is None or call.ended_by is None:
                        raise
                    outcome = call.ended_by.reason.name
                    status = _final_status(call.ended_by)
                except Exception as error:  # noqa: BLE001 - whatever it is, its text must not reach the client
                    failure = request_error_of(error, self._on_storage_error, name)
                    outcome = failure.reason.name
                    status = _final_status(failure)
                    error.__traceback__ = error.__context__ = None
                await context.abort(status.code, status.details, status.trailing_metadata)
            except grpc.aio.AbortError as aborted:
                del requests, context
                aborted.__context__ = None
                raise aborted.with_traceback(None)  # noqa: B904 - what came before it is what is let go of
            finally:
                meter.end(outcome, running)

        return letting_go


class _VerifiedRequests:
    """The requests of a stream, for as long as its credentials are valid."""

    __slots__ = ("_call", "_requests")

    def __init__(self, requests: AsyncIterator[Message], call: Call) -> None:
        self._requests = aiter(requests)
        self._call = call

    def __aiter__(self) -> _VerifiedRequests:
        return self

    async def __anext__(self) -> Message:
        request = await anext(self._requests)
        self._call.verify()
        return request


def _final_status(error: RequestError) -> grpc.Status:
    """Returns the status that ends the running call. With results outstanding, the outcome is unknown."""
    call = CALL.get(None)
    is_in_doubt = call is not None and call.in_flight and call.task is asyncio.current_task()
    return to_status(visible_error(error.in_doubt() if is_in_doubt else error))


def _charge(answer: bytes, context: object) -> int:
    """Returns the bytes that a response is charged. HTTP/2's stream limit bounds the number of small
    responses, except for those of carried calls."""
    return max(len(answer), SMALL_ANSWER_BYTES + 1) if isinstance(context, CarriedContext) else len(answer)


def _unread(refusal: RequestError) -> RequestError:
    """Returns the refusal of a stream of which nothing was begun. A copy: others may be told the same amid
    their streams."""
    metadata = {**refusal.metadata, UNREAD: "true"}
    return RequestError(refusal.reason, str(refusal), field=refusal.field, metadata=metadata)


def parents_in(context: CallerContext) -> list[str]:
    """Returns the trace that a call says it belongs to."""
    return [str(value) for name, value in context.invocation_metadata() or () if name == "traceparent"]


async def _send_headers(context: Context) -> None:
    try:
        await context.send_initial_metadata(())
    except grpc.aio.InternalError:
        # The call broke before gRPC could cancel this handler.
        raise asyncio.CancelledError from None


async def _answer(answering: Any, context: Context) -> None:
    """Lets a handler answer: it writes by itself, or generates what is to be written."""
    if inspect.isasyncgen(answering):
        async for response in answering:
            CALL.get().verify()
            await context.write(response)
    else:
        await answering


async def _read_one(context: Context) -> bytes:
    raw = await context.read()
    if not isinstance(raw, bytes):
        raise RequestError(Reason.INVALID_ARGUMENT, "the call has no request message; nothing was applied")
    return raw


def _decoder(name: str, decode: Decode | None) -> Decode:
    """Returns what decodes a message that a method is sent; `name` is the method's."""
    if decode is None:
        return lambda raw: raw

    def decoded(raw: bytes) -> Any:
        try:
            return decode(raw)
        except DecodeError:
            what = f"cannot decode {len(raw):,} bytes as a request for {name}; it was not applied"
            raise RequestError(Reason.INVALID_ARGUMENT, what) from None

    return decoded


def _bytes_or(encode: Encode | None) -> Encode:
    """Returns what encodes a response, unless that is encoded already (`kvraft.rpc.sending`)."""
    if encode is None:
        return lambda response: response
    return lambda response: response if isinstance(response, bytes) else encode(response)


def not_kept(call: Call, *, reads_only: bool) -> RequestError:
    """Returns the error for a response that its connection has no room for."""
    return errors.overloaded(call.refusal()) if reads_only else errors.answer_not_kept(call.refusal())
