"""Admission control for the calls of the client port.

Every call enters here, except the unary calls that `unary_batches` serves without a task. The gate counts the
call against its connection's limits, authenticates it, checks and admits its request, and accounts for its
response. An exception of a handler becomes a status with a reason. The parts of a request, such as the
commands of a batch, are admitted where they are read. `kvraft.api.operations` describes each operation.

Every method is registered with gRPC as client-streaming. Its handler then starts with the request headers, so
a call can be refused before its message has been received.

A streaming response sends its headers at once. gRPC would delay them until the first message, and some
clients wait for them to learn that an idle stream was accepted.
"""

from __future__ import annotations

import asyncio
import inspect
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping
from contextvars import ContextVar
from functools import partial
from typing import Any, cast

import grpc
import grpc.aio
from google.protobuf.message import Message

from kvraft.api import errors, relay, request_limits
from kvraft.api.errors import RequestError
from kvraft.api.operations import Operation, of_rpc, operations
from kvraft.api.reasons import LAST_TAG, UNREAD, Reason
from kvraft.rpc.admission import policy
from kvraft.rpc.admission.calls import CALL, SMALL_RESPONSE_BYTES, Call, Calls, set_deadline
from kvraft.rpc.admission.embedded_call import EmbeddedCall
from kvraft.rpc.admission.redaction import redact, visible_error
from kvraft.rpc.core.context import CallerContext, Context, UnaryContext
from kvraft.rpc.core.failures import request_error_of
from kvraft.rpc.core.meters import CANCELLED, SUCCEEDED
from kvraft.storage.errors import StorageError
from kvraft.transport.limits import HEADERS_MAX, TOO_MANY_HEADERS
from kvraft.v1 import gateway_pb2, media_pb2, message_pb2, pipeline_pb2
from kvraft.wire.servers import Server
from kvraft.wire.status import to_status

Decode = Callable[[bytes], Any]
Encode = Callable[[Any], bytes]
Behavior = Callable[[Any, Context], Any]
UnaryBehavior = Callable[[Any, UnaryContext], Any]
Authenticate = Callable[[Call, Operation], Awaitable[None]]
Audit = Callable[[Operation, Message], Awaitable[None]]
Relay = Callable[[str, bytes, Context], Awaitable[None]]

CARRIED_RESPONSE_BYTES = 1 << 10
"""The response size that a BatchCall reserves for each of its calls. Larger responses are accounted for."""

_OPERATIONS = operations()
_LONG_POLLS = _OPERATIONS[message_pb2.PullMessagesRequest], _OPERATIONS[message_pb2.LeaseMessagesRequest]
_PIPELINE = _OPERATIONS[pipeline_pb2.PipelineRequest]
_UPLOAD = _OPERATIONS[media_pb2.UploadMediaRequest]
"""The only client stream. Its first request is admitted, and its handler reads the others."""
_MULTIPLEX = _OPERATIONS[gateway_pb2.MultiplexRequest].name
"""Has no credentials of its own. Its handler authenticates each device that it carries."""
_SEND_FAILURES = (Reason.SLOW_READER, Reason.OVERLOADED)
_IS_LEASE_PROBE = ContextVar("is_lease_probe", default=False)
"""Idle clients probe all the time and expect an error, which would hide real ones in the metrics."""


class Gate(grpc.GenericRpcHandler):
    """The only handler of a gRPC server. It is passed to `add_...Servicer_to_server` in place of the server,
    because gRPC polls each registered method separately, which slows down every call."""

    def __init__(
        self,
        server: Server,
        *,
        node_refusal: Callable[[], RequestError | None],
        level: Callable[[], int],
        authenticate: Authenticate,
        audit: Audit,
        on_storage_error: Callable[[StorageError], None],
    ) -> None:
        """`node_refusal` returns the error for all operations except those about the node, if there is one.
        `level` returns the feature level. `audit` records an audited operation. `on_storage_error` stops the
        node."""
        self.calls = Calls(node_refusal, level)
        self._authenticate = authenticate
        self._audit = audit
        self._on_storage_error = on_storage_error
        self.names: list[str] = []
        """The full names of the services, in registration order."""
        self._handlers: dict[str, grpc.RpcMethodHandler[Any, Any]] = {}
        self.relay: Relay | None = None
        """Serves a call for another node, given its path and request. That node admits it."""
        self._unimplemented = self._failing_handler(RequestError.of(Reason.UNIMPLEMENTED))
        self._too_many_headers = self._failing_handler(
            RequestError(Reason.INVALID_ARGUMENT, TOO_MANY_HEADERS)
        )
        server.add_generic_rpc_handlers((self,))

    def add_generic_rpc_handlers(self, _: object) -> None:
        """Does nothing: the generated code also calls `add_registered_method_handlers`."""

    def add_registered_method_handlers(
        self, service: str, handlers: Mapping[str, grpc.RpcMethodHandler[Any, Any]]
    ) -> None:
        """Adds a service. Called by the generated code. Raises MissingRowError."""
        self.names.append(service)
        for method, handler in handlers.items():
            self._handlers[f"/{service}/{method}"] = self._wrap_handler(f"{service}.{method}", handler)

    def service(self, details: grpc.HandlerCallDetails) -> grpc.RpcMethodHandler[Any, Any]:
        """Returns the handler of a call. Called by gRPC."""
        if len(details.invocation_metadata) > HEADERS_MAX:
            return self._too_many_headers
        return self._handlers.get(details.method) or self._unregistered(details.method)

    def _unregistered(self, path: str) -> grpc.RpcMethodHandler[Any, Any]:
        """Returns the handler of an unknown path: the relay if the path has its prefix, else
        UNIMPLEMENTED."""
        if (behavior := self.relay) is None or not path.startswith(relay.PREFIX):
            return self._unimplemented

        async def serve(_: object, context: Context) -> None:
            self.calls.enter(context)
            await behavior(path, await _read_one(context), context)

        handler: grpc.RpcMethodHandler[Any, Any] = grpc.stream_stream_rpc_method_handler(
            self._with_status("relayed", serve, is_timed=False)
        )
        return handler

    def handler(self, path: str) -> Any:
        """Returns the handler of a call that another cell forwards."""
        return self._handlers.get(path, self._unimplemented)

    def unary(self, path: str) -> UnaryBehavior:
        """Returns the handler of a unary call inside a BatchCall, or one that refuses it."""
        handler: Any = self._handlers.get(path)
        is_served = handler is not None and not handler.response_streaming and path.startswith("/kvraft.")
        is_served = is_served and not path.endswith(f"/{_UPLOAD.name}")
        return cast(UnaryBehavior, handler.stream_unary if is_served else self._unimplemented.stream_stream)

    def _failing_handler(self, error: RequestError) -> grpc.RpcMethodHandler[Any, Any]:
        """Returns a handler that fails every call with `error`."""

        async def refuse(_: object, __: Context) -> None:
            # The error is shared by all calls, and each raise would extend its traceback.
            raise error.with_traceback(None)

        handler: grpc.RpcMethodHandler[Any, Any] = grpc.stream_stream_rpc_method_handler(
            self._with_status("refused", refuse, is_timed=False)
        )
        return handler

    def _wrap_handler(self, name: str, handler: Any) -> grpc.RpcMethodHandler[Any, Any]:
        """Wraps a method's handler with admission control. Every method becomes client-streaming, so that a
        call can be refused before its request has been received."""
        operation = of_rpc(name) if name.startswith("kvraft.") else policy.GRPC_OPERATION
        # A Pipeline parses its own requests, because a refused batch does not end it.
        decode = _decoder(None if operation == _PIPELINE else handler.request_deserializer)
        encode = _encoder(handler.response_serializer)
        if not handler.response_streaming:
            serve = self._unary(operation, handler.unary_unary or handler.stream_unary, decode, encode)
            return grpc.stream_unary_rpc_method_handler(serve)
        if handler.request_streaming:
            serve = self._bidirectional_stream(operation, handler.stream_stream)
            return grpc.stream_stream_rpc_method_handler(serve, decode, encode)
        serve = self._server_stream(operation, handler.unary_stream, decode)
        return grpc.stream_stream_rpc_method_handler(serve, None, encode)

    async def _begin_call(self, context: Context, operation: Operation, *, is_stream: bool = False) -> Call:
        """Counts and authenticates a new call. Raises RequestError."""
        call = self.calls.enter(context)
        call.is_stream = is_stream
        if operation is not policy.GRPC_OPERATION and operation.name != _MULTIPLEX:
            await self._authenticate(call, operation)
        return call

    def _unary(self, operation: Operation, behavior: Behavior, decode: Decode, encode: Encode) -> Behavior:
        """Returns the handler of a unary method, which admits, audits and executes the call and charges its
        response. Credentials are verified again after each wait, because they can lapse during it."""
        may_wait = operation in _LONG_POLLS
        reads_lease = operation.name == "GetLease"

        async def serve(_: object, context: Context) -> bytes:
            call = await self._begin_call(context, operation)
            if operation.changes_state:
                set_deadline(context.time_remaining())
            request = decode(await _read_one(context))
            if reads_lease:
                _IS_LEASE_PROBE.set(policy.is_lease_probe(request))
            call.verify()
            if not (is_probe := policy.is_unprivileged_probe(operation, request, call)):
                policy.admit(operation, request, call)
            if operation.is_audited:
                await self._audit(operation, request)
                call.verify()
            if may_wait:
                # A long poll must be ended like a stream if its credentials lapse while it waits.
                self.calls.streams.add(call)
            try:
                response = await behavior(request, context)
            except RequestError as error:
                if error.applied == "no":
                    call.verify()  # an error may disclose state too
                raise
            finally:
                self.calls.streams.discard(call)
            # An applied write is reported even if the credentials have lapsed since; the data of a read is
            # not.
            if not operation.changes_state:
                call.verify()
            # A leader probe needs no permission for its key, and so must not return the value.
            if is_probe:
                response.ClearField("kv")
            if call.is_end_user:
                redact(response, context)
            encoded = encode(response)
            if len(encoded) > CARRIED_RESPONSE_BYTES and not call.hold(_charged_bytes(encoded, context)):
                raise dropped_response_error(call, reads_only=not operation.changes_state)
            return encoded

        return self._with_status(operation.name, serve, is_timed=operation != _UPLOAD)

    def _server_stream(self, operation: Operation, behavior: Behavior, decode: Decode) -> Behavior:
        """Returns the handler of a server-streaming method."""

        async def serve(_: object, context: Context) -> None:
            try:
                call = await self._begin_call(context, operation, is_stream=True)
                self.calls.streams.add(call)
                request = decode(await _read_one(context))
                call.verify()
                # An operation without an `access` is a container, whose parts are counted instead.
                policy.admit(operation, request, call, 1 if operation.access else 0)
            except RequestError as refusal:
                raise _with_metadata(refusal, UNREAD, "true") from None
            if operation.is_audited:
                await self._audit(operation, request)
            await _send_headers(context)
            await _write_responses(behavior(request, context), context)

        return self._with_status(operation.name, serve, is_timed=False)

    def _bidirectional_stream(self, operation: Operation, behavior: Behavior) -> Behavior:
        """Returns the handler of a bidirectional method. `behavior` admits each message that it reads."""

        async def serve(requests: Any, context: Context) -> None:
            try:
                call = await self._begin_call(context, operation, is_stream=True)
                policy.authorize(operation, None, call)
            except RequestError as refusal:
                raise _with_metadata(refusal, UNREAD, "true") from None
            call.last_tag = 0 if operation == _PIPELINE else None
            self.calls.streams.add(call)
            await _send_headers(context)
            if operation == _PIPELINE:  # verifies each batch itself, and counts those in flight
                await behavior(requests, context)
                return
            try:
                await _write_responses(behavior(_VerifiedRequests(requests, call), context), context)
            except RequestError as error:
                if operation.changes_state and error.reason in _SEND_FAILURES:
                    raise error.in_doubt() from None  # acknowledgements or renewals may be unconfirmed
                raise

        return self._with_status(operation.name, serve, is_timed=False)

    def _with_status(self, name: str, serve: Behavior, *, is_timed: bool) -> Behavior:
        """Wraps a handler to record metrics under `name` and to convert exceptions to statuses. Cancellation
        by the client propagates.

        Tracebacks are cleared. gRPC keeps an abort's exception until the next garbage collection, which is
        rare (`kvraft.server.main`), and its frames would keep the request and the response in memory."""

        meter = self.calls.meters.calls[name]

        async def serve_with_status(requests: Any, context: Context) -> Any:
            running = meter.begin(partial(parents_in, context) if is_timed else None)
            outcome = CANCELLED
            try:
                try:
                    response = await serve(requests, context)
                    outcome = SUCCEEDED
                    return response
                except grpc.aio.AbortError:
                    raise
                except asyncio.CancelledError as cancelled:
                    # The frame of `asyncio.wait` refers to this task, which keeps the exception.
                    cancelled.__traceback__ = cancelled.__context__ = None
                    if (call := CALL.get(None)) is None or call.ended_by is None:
                        raise
                    outcome = call.ended_by.reason.name
                    status = _final_status(call.ended_by)
                except Exception as error:  # noqa: BLE001 - its text must not reach the client
                    failure = request_error_of(error, self._on_storage_error, name)
                    outcome = failure.reason.name
                    status = _final_status(failure)
                    error.__traceback__ = error.__context__ = None
                await context.abort(status.code, status.details, status.trailing_metadata)
            except grpc.aio.AbortError as aborted:
                # This frame stays reachable from the exception, so it must not refer to the call.
                del requests, context
                aborted.__context__ = None
                raise aborted.with_traceback(None)  # noqa: B904 - chaining would keep the frames
            finally:
                if name == "GetLease" and _IS_LEASE_PROBE.get():
                    meter.discard(running)
                else:
                    meter.end(outcome, running)

        return serve_with_status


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
    if call is not None and call.task is asyncio.current_task():
        if call.last_tag is not None:
            error = _with_metadata(error, LAST_TAG, str(call.last_tag))
        if call.in_flight:
            error = error.in_doubt()
    return to_status(visible_error(error, call))


def _with_metadata(error: RequestError, key: str, value: str) -> RequestError:
    """Returns an error with one more detail. It is a copy, because the error may end other calls too."""
    return RequestError(
        error.reason,
        str(error),
        field=error.field,
        metadata={**error.metadata, key: value},
        applied=error.applied,
        retry_after_ms=error.retry_after_ms,
    )


def _charged_bytes(encoded: bytes, context: object) -> int:
    """Returns the bytes that a response is charged. HTTP/2's stream limit bounds the number of small
    responses, except for those of carried calls."""
    return max(len(encoded), SMALL_RESPONSE_BYTES + 1) if isinstance(context, EmbeddedCall) else len(encoded)


def parents_in(context: CallerContext) -> list[str]:
    """Returns the trace parents in a call's headers, as in `kvraft.api.traces`."""
    headers = context.invocation_metadata() or ()
    parents = [str(value) for name, value in headers if name == "traceparent"]
    if parents and (state := ",".join(str(value) for name, value in headers if name == "tracestate")):
        return [f"{parent} {state}" for parent in parents]
    return parents


async def _send_headers(context: Context) -> None:
    try:
        await context.send_initial_metadata(())
    except grpc.aio.InternalError:
        # The call broke before gRPC could cancel this handler.
        raise asyncio.CancelledError from None


async def _write_responses(responses: Any, context: Context) -> None:
    """Runs a streaming handler, which either writes its responses or yields them."""
    if inspect.isasyncgen(responses):
        async for response in responses:
            CALL.get().verify()
            await context.write(response)
    else:
        await responses


async def _read_one(context: Context) -> bytes:
    raw = await context.read()
    if not isinstance(raw, bytes):
        raise RequestError(Reason.INVALID_ARGUMENT, "the call has no request message; nothing was applied")
    return raw


def _decoder(decode: Any) -> Decode:
    """Replaces a message type's `FromString`, so that every request is checked before it is parsed."""
    return bytes if decode is None else request_limits.parser(decode.__self__)


def _encoder(encode: Encode | None) -> Encode:
    """Returns a response encoder that passes encoded responses through (`kvraft.rpc.admission.sending`)."""
    if encode is None:
        return lambda response: response
    return lambda response: response if isinstance(response, bytes) else encode(response)


def dropped_response_error(call: Call, *, reads_only: bool) -> RequestError:
    """Returns the error for a response that exceeds its connection's limit of unread bytes."""
    return errors.overloaded(call.refusal()) if reads_only else errors.answer_not_kept(call.refusal())
