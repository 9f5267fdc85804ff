"""The rules of a call, shared by REST, Connect and gRPC: credentials, policy, size limits, compression,
admission, idempotency keys and timeouts. A protocol module only translates its wire format; `problems` maps
errors."""

from __future__ import annotations

import asyncio
import secrets
import time
from collections.abc import Awaitable, Callable, Hashable, Mapping
from dataclasses import dataclass, field
from functools import cache
from typing import Any

from google.protobuf import message_factory
from google.protobuf.descriptor import MethodDescriptor
from google.protobuf.message import Message

from kvraft.api.authorization import PROBE_LEASE_ID, is_jwt
from kvraft.api.limits import CLIENT_MESSAGE_BYTES_MAX, REQUEST_BYTES_MAX
from kvraft.api.operations import Operation, operations
from kvraft.client.errors import DeadlineExceeded, KvraftError, Unauthenticated
from kvraft.gateway import grpc_frames, reader_epochs
from kvraft.gateway.hook import refused_sends
from kvraft.gateway.hook.actions import CHECKED
from kvraft.gateway.hook.authorizer import Authorizer, timed_out
from kvraft.gateway.memory_limit import MemoryLimit
from kvraft.gateway.multiplexing.multiplexer import Multiplexer
from kvraft.gateway.open_streams import OpenStreams
from kvraft.gateway.readiness import Readiness
from kvraft.gateway.slots import Slot, Slots, kind_of
from kvraft.proxy.admission import Kind
from kvraft.proxy.backend import Backend, Caller
from kvraft.proxy.budget import Budget, Upload
from kvraft.proxy.callers import is_long_poll
from kvraft.proxy.parsing import TRIVIAL_BYTES_MAX, decompress, invalid, is_cheap_json, off_loop
from kvraft.proxy.problems import Overloaded
from kvraft.v1 import change_pb2, message_pb2, push_pb2
from kvraft.v1.lease_pb2 import GetLeaseRequest

READ_BYTES_MAX = 64 << 10
"""Size limit of a read request. Valid ones are much smaller, and a read may wait for a long time."""
_READ_COPIES = 4
_TIMEOUT_DIGITS_MAX = 10

Headers = Mapping[bytes, bytes]

_PROBE = GetLeaseRequest(lease_id=PROBE_LEASE_ID).SerializeToString()
"""Client libraries send it periodically, so it has its own rate limit."""


@dataclass(frozen=True, slots=True)
class Shared:
    """The state that all requests of a gateway share."""

    backend: Backend
    streams: OpenStreams = field(default_factory=OpenStreams)
    budget: Budget = field(default_factory=Budget)
    slots: Slots = field(default_factory=Slots)
    memory: MemoryLimit = field(default_factory=MemoryLimit)
    hook: Authorizer | None = None
    cells: Multiplexer = field(init=False)
    readiness: Readiness = field(init=False)

    def __post_init__(self) -> None:
        object.__setattr__(self, "cells", Multiplexer(self.backend, self.streams, self.slots))
        object.__setattr__(self, "readiness", Readiness(self.backend, self.streams))

    def memory_refusal(self) -> Overloaded | None:
        """Returns the refusal of a new stream, if there is no memory for it."""
        return self.memory.refusal(self.streams.total)

    def hook_for(self, token: str) -> Authorizer | None:
        """Returns the authorization hook, unless there is none or the caller is a service."""
        return self.hook if self.hook is not None and is_jwt(token) else None


class GatewayCall:
    """One call with a single request. Use it in order: a `read_*` method, `admit`, `invoke`.

    A timeout in the headers starts with them. The gateway's timeout starts when the body has arrived.
    """

    __slots__ = (
        "_due_s",
        "_headers",
        "_may_be_large",
        "_method",
        "_shared",
        "_slot",
        "_upload",
        "caller",
        "token",
    )

    caller: Caller
    """Set by `admit`."""

    def __init__(
        self, shared: Shared, method: MethodDescriptor, headers: Headers, upload: Upload, slot: Slot
    ) -> None:
        """Raises KvraftError if a header is malformed."""
        self._shared = shared
        self._method = method
        self._headers = headers
        self._upload = upload
        self._slot = slot
        self._may_be_large = may_be_large(_operation(method))
        timeout_s = timeout_of(headers)
        self._due_s = timeout_s and time.monotonic() + timeout_s
        self.token = token_of(headers)

    @property
    def timeout_s(self) -> float | None:
        """`left_s`, if the headers have a timeout."""
        return self._due_s and self.left_s()

    def left_s(self) -> float:
        """Returns the rest of the call's timeout. Raises DeadlineExceeded if there is none."""
        due_s = self._due_s or self._upload.received_s + self._shared.backend.timeout_s
        if (left_s := round(due_s - time.monotonic(), 3)) <= 0:
            raise DeadlineExceeded("the call timed out at the gateway", reason="DEADLINE_EXCEEDED")
        return left_s

    async def read_http(self, *, is_opaque: bool = False) -> bytes:
        """Returns the HTTP body, decompressed unless it is an opaque value."""
        limit = self._limit(REQUEST_BYTES_MAX)
        body = await self._upload.read_all(limit)
        encoding = self._headers.get(b"content-encoding", b"").lower()
        if is_opaque or not body or encoding in (b"", b"identity"):
            return body
        return await decompress(body, encoding, limit)

    async def read_grpc(self) -> bytes:
        """Returns the only message of a gRPC call, decompressed."""
        return await grpc_frames.only_message(
            self._upload, self._headers, self._limit(CLIENT_MESSAGE_BYTES_MAX)
        )

    async def admit(
        self,
        body: bytes,
        parse: Callable[[bytes], Message],
        target: bytes = b"",
        *,
        is_json: bool = False,
        is_stream: bool = False,
    ) -> Message:
        """Applies the policy, the memory budget and admission control, and returns the request with its
        idempotency key. `target` is the part of the request that is in the URL. Expensive JSON is parsed off
        the event loop."""
        if is_stream and (refusal := self._shared.memory_refusal()) is not None:
            raise refusal
        name = self._method.name
        is_probe = name == "GetLease" and body == _PROBE and not target
        self.caller = await self._shared.backend.caller(self.token, "" if is_probe else name)
        if is_probe:
            self.caller.allowance.check_method(name)
            self.caller.allowance.count(1, is_probe=True)
        if len(body) <= TRIVIAL_BYTES_MAX and self._slot.try_acquire(self.token):
            request = parse(body)
        else:
            with self.caller.busy():
                retried: Hashable = (name, target, body)
                if len(body) > TRIVIAL_BYTES_MAX:
                    self._upload.charge(len(body) * (1 if self._may_be_large else _READ_COPIES))
                    if self._may_be_large:
                        await self._upload.wait_for_turn(self._shared.slots.wait_s(self.left_s()))
                    retried = None  # holding its refusal back would tie up the budget
                kind = Kind.SET_UP if is_stream else kind_of(name)
                await self._slot.acquire(self.token, retried, kind, self.timeout_s)
                is_expensive = is_json and not is_cheap_json(body)
                request = await off_loop(parse, body) if is_expensive else parse(body)
        if key := self._headers.get(b"idempotency-key"):
            _set_idempotency_key(request, key)
        return request

    def invoke(self, request: Message) -> Awaitable[Message]:
        """Sends the request to the cluster."""
        if type(request) is message_pb2.LeaseMessagesRequest and not request.HasField("request_id"):
            request.request_id.idempotency_key = secrets.token_bytes(16)  # makes it safe to retry
        if is_long_poll(request):
            self._slot.release()
            return self._long_poll(request)
        if type(request) is message_pb2.AcknowledgeMessagesRequest and not (
            request.epoch or request.lease_revision
        ):
            return reader_epochs.acknowledge(self.caller, request, self.left_s)
        if type(request) in CHECKED and (hook := self._shared.hook_for(self.token)) is not None:
            return self._call_if_allowed(hook, request)
        return self.caller.call(request, self.left_s())

    async def _call_if_allowed(self, hook: Authorizer, request: Message) -> Message:
        user_id = await hook.user_of(self.caller, self.token)
        if hook.is_approved(user_id, request):
            return await self.caller.call(request, self.left_s())
        # A slow decision must hold nothing for which other users wait.
        self._slot.release()
        had_turn = self._upload.end_turn()
        refusals = await hook.authorize(user_id, request)
        try:
            left_s = self.left_s()
        except DeadlineExceeded:
            raise timed_out() from None
        if had_turn:
            await self._upload.wait_for_turn(self._shared.slots.wait_s(left_s))
        await self._slot.acquire(self.token, None, kind_of(self._method.name), self.timeout_s)
        try:
            response = await self.caller.call(request, self.left_s())
        except KvraftError as error:
            raise refused_sends.error_for(refusals.get(0), error) from None
        refused_sends.report_in_batch(refusals, response)
        return response

    async def _long_poll(self, request: Message) -> Message:
        """Waits for messages or the entries of a feed. A gateway that stops cuts the wait short."""
        with self._shared.streams.open("polls") as end:
            polling = asyncio.create_task(self.caller.call(request, self.timeout_s))
            try:
                await asyncio.wait((polling, end), return_when=asyncio.FIRST_COMPLETED)
                if polling.done():
                    return polling.result()
            finally:
                polling.cancel()
        if type(request) is push_pb2.LeasePushEntriesRequest:
            return push_pb2.LeasePushEntriesResponse()  # the worker asks another gateway
        if type(request) is change_pb2.LeaseChangesRequest:
            return change_pb2.LeaseChangesResponse()
        request.ClearField("wait")  # a lease with a request ID returns what the canceled call has leased
        return await self.caller.call(request, self.timeout_s)

    def _limit(self, write_bytes_max: int) -> int:
        return self._shared.backend.policy.bytes_max(
            write_bytes_max if self._may_be_large else READ_BYTES_MAX
        )


def may_be_large(operation: Operation) -> bool:
    """Returns whether a valid request can exceed `READ_BYTES_MAX`."""
    return operation.changes_state or operation.name == "FindUsers"


def token_of(headers: Headers) -> str:
    """Returns the bearer token, or "". The scheme is optional, as on a node. Raises Unauthenticated."""
    words = headers.get(b"authorization", b"").split()
    if words and words[0].lower() == b"bearer":
        del words[0]
    if len(words) > 1:
        raise Unauthenticated("expected `Authorization: Bearer TOKEN`", reason="CREDENTIALS_INVALID")
    return words[0].decode("latin-1") if words else ""


def timeout_of(headers: Headers) -> float | None:
    """Returns the caller's timeout in seconds, if there is one. Raises InvalidArgument."""
    text = headers.get(b"connect-timeout-ms")
    if not text:
        return grpc_frames.timeout_s(headers)
    if not text.isdigit() or len(text) > _TIMEOUT_DIGITS_MAX:
        raise invalid("Connect-Timeout-Ms must be a number of up to 10 digits")
    return max(0.001, int(text) / 1_000)


def _set_idempotency_key(request: Any, header: bytes) -> None:
    """Copies the header into the request. It is ignored only if a retry is harmless without it."""
    if "request_id" in request.DESCRIPTOR.fields_by_name:
        key = header.decode("latin-1").strip('"').encode()
        if not key:
            raise invalid("Idempotency-Key is empty")
        if request.request_id.idempotency_key not in (b"", key):
            raise invalid("Idempotency-Key differs from request_id.idempotency_key; set only one of them")
        request.request_id.idempotency_key = key
    elif not (operation := operations()[type(request)]).is_repeatable:
        raise invalid(f"{operation.name} does not support Idempotency-Key")


@cache
def _operation(method: MethodDescriptor) -> Operation:
    return operations()[message_factory.GetMessageClass(method.input_type)]
