"""Unary Gets and writes that are batched across connections, without a task for each.

This is only a faster route. A call that must wait before it is admitted, or that a limit refuses, goes to its
ordinary handler in `gate`, and both routes share the validators, `policy.admit` and the response builders.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from functools import partial
from typing import TYPE_CHECKING, Any, NamedTuple

from google.protobuf import message_factory
from google.protobuf.descriptor import MethodDescriptor, ServiceDescriptor
from google.protobuf.message import DecodeError

from kvraft.api.authorization import LEADER_PROBE_KEY
from kvraft.api.operations import Operation, operations
from kvraft.api.reasons import Reason
from kvraft.node.serving import Serving
from kvraft.rpc.admission.calls import Call, Calls
from kvraft.rpc.auth.authentication import Authority
from kvraft.rpc.batching import shedding
from kvraft.rpc.batching.batched_reads import BatchedReads
from kvraft.rpc.batching.batched_writes import BatchedWrites
from kvraft.rpc.batching.call_group import CallGroup
from kvraft.rpc.commands.writes import needs_no_task
from kvraft.rpc.core.header import ResponseHeaders
from kvraft.transport.interfaces import Admission, UnaryCalls, UnaryHandler
from kvraft.v1 import common_pb2, kv_pb2, message_pb2

if TYPE_CHECKING:
    from kvraft.transport.nghttp2 import Stream

    Requests = list[tuple[Stream, Any]]


class _Route(NamedTuple):
    operation: Operation
    decode: Callable[[bytes], Any]
    needs_task: Callable[[Any], bool] | None
    accept: Callable[[CallGroup, Requests], None]


def _is_special_get(request: kv_pb2.GetRequest) -> bool:
    """Returns whether a Get needs its ordinary handler: for another consistency level, or as a leader
    probe."""
    is_linearizable = request.consistency in (0, common_pb2.CONSISTENCY_LINEARIZABLE)
    return not is_linearizable or request.min_revision > 0 or request.key == LEADER_PROBE_KEY


def _is_ephemeral(request: message_pb2.SendMessageRequest) -> bool:
    return request.ephemeral


class UnaryBatches:
    """Receives the complete unary calls of a transport that can batch."""

    def __init__(self, node: Serving, headers: ResponseHeaders, calls: Calls, authority: Authority) -> None:
        self._node = node
        self._calls = calls
        self._authority = authority
        self._reads = BatchedReads(node, headers)
        self._writes = BatchedWrites(node, headers)
        self._routes: dict[str, _Route] = {}

    def handlers(self, service: ServiceDescriptor, servicer: object) -> Mapping[str, UnaryHandler]:
        """Returns the handlers of a service's batched RPCs, by path. `servicer` is as in `registry`."""
        routes = {
            f"/{service.full_name}/{method.name}": route
            for method in service.methods
            if (route := self._route(method, has_handler=hasattr(servicer, method.name))) is not None
        }
        self._routes.update(routes)
        return {path: partial(self._serve, route) for path, route in routes.items()}

    def admit_unbatched(self, path: str, connection: str) -> Admission:
        """Sheds the writes that are too large or too slow to be batched. See `BatchingServer`."""
        operation = self._routes[path].operation
        if not operation.changes_state:
            return None
        if (on_ended := self._writes.admit_task(operation, connection)) is None:
            self._count_refusals(operation, 1)
        return on_ended or shedding.STATUS

    def _route(self, method: MethodDescriptor, *, has_handler: bool) -> _Route | None:
        """Returns how a method's calls are batched; None if each needs a task."""
        request = message_factory.GetMessageClass(method.input_type)
        operation = operations()[request]
        write = partial(self._writes.accept, operation)
        if request is kv_pb2.GetRequest:
            # Keys are in cell 0, and only the ordinary handler can forward a call.
            needs_task = (lambda _: True) if self._node.cells.cell_id else _is_special_get
            return _Route(operation, request.FromString, needs_task, self._reads.accept)
        if not needs_no_task(request, has_handler=has_handler):
            return None
        is_send = request is message_pb2.SendMessageRequest
        return _Route(operation, request.FromString, _is_ephemeral if is_send else None, write)

    def _serve(self, route: _Route, unary: UnaryCalls) -> None:
        """Decodes the calls that arrived together, and batches them. An undecodable one goes to its ordinary
        handler, which reports the error."""
        operation, decode, needs_task, _ = route
        requests: Requests = []
        arrived = unary.requests
        if operation.changes_state:
            admitted = self._writes.admit(operation, unary.peer(), len(arrived))
            if admitted < len(arrived):
                arrived, refused = arrived[:admitted], arrived[admitted:]
                self._refuse(operation, unary, refused)
        for stream, data in arrived:
            try:
                request = decode(data)
            except DecodeError:
                unary.serve_in_task(stream)
                continue
            if needs_task is not None and needs_task(request):
                unary.serve_in_task(stream)
            else:
                requests.append((stream, request))
        if self._calls.meters.tracer is not None:  # each call is sampled and has spans of its own
            for each in requests:
                self._accept(route, unary, [each])
        elif requests:
            self._accept(route, unary, requests)

    def _refuse(
        self, operation: Operation, unary: UnaryCalls, refused: Sequence[tuple[Stream, bytes]]
    ) -> None:
        for stream, _ in refused:
            unary.fail(stream, shedding.STATUS)
        unary.flush()
        self._count_refusals(operation, len(refused))

    def _count_refusals(self, operation: Operation, count: int) -> None:
        self._calls.meters.calls[operation.name].ended[Reason.OVERLOADED.name] += count
        self._node.note_refusals(count)

    def _accept(self, route: _Route, unary: UnaryCalls, requests: Requests) -> None:
        """Authenticates and counts the calls as one group. If either fails, each call gets its ordinary
        handler."""
        calls, count = self._calls, len(requests)
        call = Call(calls, unary.peer())
        call.context = unary
        if calls.on_call is not None:
            calls.on_call(call)
        if self._is_authenticated(call) and calls.enter_many(call.connection, count):
            group = CallGroup(self._node, calls, route.operation, unary, call, count=count)
            group.variables.run(route.accept, group, requests)
        else:
            for stream, _ in requests:
                unary.serve_in_task(stream)

    def _is_authenticated(self, call: Call) -> bool:
        try:
            return self._authority.authenticate_now(call)
        except Exception:  # noqa: BLE001 - the ordinary handler meets it again, and reports it
            return False
