"""The door of the client port: every call of every service enters here, and every operation passes `admit`.

The gate counts each call against its connection's share, decodes its request, admits it, and accounts for its
answer. Whatever a handler raises ends here, as a status with a reason. What a request carries (commands of a
batch, operations of a transaction, frames of a stream) is admitted where it is read. `kvraft.operations` has
a row for each.

To gRPC every method is one whose requests are a stream: then a handler begins with the headers, and not with
the first message, so that who is refused need not send it.

Every call whose answers are a stream begins with its headers. By itself gRPC sends them with the first
answer, and a caller that opens a stream before it has something to send, or a watch on which nothing happens,
would not know whether it was accepted; clients of some languages wait for that before they go on.
"""

from __future__ import annotations

import asyncio
import inspect
from collections.abc import Awaitable, Callable, Mapping
from functools import partial
from typing import Any, cast

import grpc
import grpc.aio
import structlog
from google.protobuf.message import DecodeError, Message

from kvraft import errors, levels
from kvraft.errors import RequestError
from kvraft.machine.caller import END_USER
from kvraft.node.sharing import CALLER
from kvraft.operations import Operation, of_rpc, operations
from kvraft.reasons import UNREAD, Reason
from kvraft.rpc.callers import Judged
from kvraft.rpc.calls import CALL, SMALL_ANSWER_BYTES, Call, Calls
from kvraft.rpc.failures import request_error_of
from kvraft.rpc.meters import GIVEN_UP, SUCCEEDED
from kvraft.storage.errors import StorageError
from kvraft.v1 import operation_pb2
from kvraft.wire.status import to_status

Context = grpc.aio.ServicerContext[Any, Any]
Decode = Callable[[bytes], Any]
Encode = Callable[[Any], bytes]
Behavior = Callable[[Any, Context], Any]
Judge = Callable[[Context, Operation], Awaitable[Judged]]
Audit = Callable[[Operation, Message], Awaitable[None]]

HEADERS_MAX = 100
"""Of a call. gRPC keeps each apart for as long as the call lives, so that a thousand empty ones cost as much
as a request of a hundred KiB."""

_log = structlog.get_logger(__name__)
_OPERATIONS = operations()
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
        raise RequestError(Reason.INVALID_ARGUMENT, "is not a command of clients", field="")


def admit_part(part: Message) -> None:
    """Lets in what the running call carries: a command, an operation of a transaction, a frame. Raises
    RequestError."""
    admit(_OPERATIONS[type(part)], part, CALL.get())


def _enter(operation: Operation, request: Message | None, call: Call) -> None:
    if call.judgement is not None and operation is not _OF_GRPC:
        try:
            call.judgement.check(operation, request)
        except RequestError as refusal:
            _log_refusal(call.judgement.caller.name, operation, refusal)
            raise
    if operation.resource != operation_pb2.RESOURCE_NODE and (shut := call.shut()) is not None:
        raise shut
    if operation.since and operation.since > (level := call.level()):
        raise levels.too_low(operation.since, level)


def _log_refusal(caller: str, operation: Operation, refusal: RequestError) -> None:
    """Logs who was refused what: of end users, that it was one."""
    principal = "an end user" if caller.startswith(END_USER) else caller
    _log.warning("refused", principal=principal, method=operation.name, reason=refusal.reason.name)


async def _nothing_is_audited(_: Operation, __: Message) -> None: ...


async def _nobody_is_asked(_: Context, __: Operation) -> Judged:
    return None, None


class Gate(grpc.GenericRpcHandler):
    """Stands for a server in `add_...Servicer_to_server`, and is that server's one handler: gRPC waits for
    the next call of every registered method apart, which costs each call as much as there are methods."""

    def __init__(
        self,
        server: grpc.aio.Server,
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
        what = f"the call has too many headers; at most {HEADERS_MAX} are taken"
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

    def unary(self, path: str) -> Behavior:
        """Returns what serves a unary call of the contract that another call carries, or refuses it."""
        handler: Any = self._handlers.get(path)
        is_served = handler is not None and not handler.response_streaming and path.startswith("/kvraft.")
        return cast(Behavior, handler.stream_unary if is_served else self._unknown.stream_stream)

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
            serve = self._unary(operation, handler.unary_unary, decode, encode)
            return grpc.stream_unary_rpc_method_handler(serve)
        if handler.request_streaming:
            serve = self._streams(operation, handler.stream_stream)
            return grpc.stream_stream_rpc_method_handler(serve, decode, _bytes_or(encode))
        serve = self._stream(operation, handler.unary_stream, decode)
        return grpc.stream_stream_rpc_method_handler(serve, None, _bytes_or(encode))

    async def _called(self, context: Context, operation: Operation) -> Call:
        """Returns a call that begins, with what its caller may do. Raises RequestError."""
        call = self.calls.enter(context)
        call.credentials, call.judgement = await self._judge(context, operation)
        if call.judgement is not None:
            CALLER.set(call.judgement.caller)
        return call

    def _unary(self, operation: Operation, behavior: Behavior, decode: Decode, encode: Encode) -> Behavior:
        async def serve(_: object, context: Context) -> bytes:
            call = await self._called(context, operation)
            request = decode(await _read_one(context))
            admit(operation, request, call)
            if operation.is_audited:
                await self._audit(operation, request)
            answer = encode(await behavior(request, context))
            if len(answer) > SMALL_ANSWER_BYTES and not call.hold(len(answer)):
                raise _not_kept(call, reads_only=not operation.changes_state)
            return answer

        return self._answering_errors(operation.name, serve, is_timed=True)

    def _stream(self, operation: Operation, behavior: Behavior, decode: Decode) -> Behavior:
        """Returns the handler of a call that answers one request with a stream."""

        async def serve(_: object, context: Context) -> None:
            try:
                call = await self._called(context, operation)
                self.calls.streams.add(call)
                request = decode(await _read_one(context))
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
                call = await self._called(context, operation)
                _enter(operation, None, call)
            except RequestError as refusal:
                raise _unread(refusal) from None
            self.calls.streams.add(call)
            await _send_headers(context)
            await _answer(behavior(requests, context), context)

        return self._answering_errors(operation.name, serve, is_timed=False)

    def _answering_errors(self, name: str, serve: Behavior, *, is_timed: bool) -> Behavior:
        """Returns a handler whose exceptions become statuses. Cancellation passes: the caller is gone. Calls
        are counted by `name`.

        Its frames go when it ends its call. gRPC keeps the exception of an abort with the call, until a
        collection, which is rare (`kvraft.server`); its traceback would keep the frames, and these the
        request and the answer."""

        meter = self.calls.meters.calls[name]

        async def letting_go(requests: Any, context: Context) -> Any:
            running = meter.begin(partial(_parents_in, context) if is_timed else None)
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
                    status = to_status(call.ended_by)
                except Exception as error:  # noqa: BLE001 - whatever it is, its text must not reach the client
                    failure = request_error_of(error, self._on_storage_error, name)
                    outcome = failure.reason.name
                    status = to_status(failure)
                    error.__traceback__ = error.__context__ = None
                await context.abort(status.code, status.details, status.trailing_metadata)
            except grpc.aio.AbortError as aborted:
                del requests, context
                aborted.__context__ = None
                raise aborted.with_traceback(None)  # noqa: B904 - what came before it is what is let go of
            finally:
                meter.end(outcome, running)

        return letting_go


def _unread(refusal: RequestError) -> RequestError:
    """Returns the refusal of a stream of which nothing was begun. A copy: others may be told the same amid
    their streams."""
    metadata = {**refusal.metadata, UNREAD: "true"}
    return RequestError(refusal.reason, str(refusal), field=refusal.field, metadata=metadata)


def _parents_in(context: Context) -> list[str]:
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
            await context.write(response)
    else:
        await answering


async def _read_one(context: Context) -> bytes:
    raw = await context.read()
    if not isinstance(raw, bytes):
        raise RequestError(Reason.INVALID_ARGUMENT, "the call has no message; nothing was applied")
    return raw


def _decoder(name: str, decode: Decode | None) -> Decode:
    """Returns what decodes a message that a method is sent; `name` is the method's."""
    if decode is None:
        return lambda raw: raw

    def decoded(raw: bytes) -> Any:
        try:
            return decode(raw)
        except DecodeError:
            what = f"{len(raw):,} bytes were sent that are no request of {name}; nothing of it was applied"
            raise RequestError(Reason.INVALID_ARGUMENT, what) from None

    return decoded


def _bytes_or(encode: Encode | None) -> Encode:
    """Returns what encodes a response, unless that is encoded already (`kvraft.rpc.sending`)."""
    if encode is None:
        return lambda response: response
    return lambda response: response if isinstance(response, bytes) else encode(response)


def _not_kept(call: Call, *, reads_only: bool) -> RequestError:
    return errors.overloaded(call.refusal()) if reads_only else errors.answer_not_kept(call.refusal())
