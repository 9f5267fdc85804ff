"""Unary Gets and writes that are batched across connections, without a task for each.

This is only a faster route. A call that must wait before it is admitted, or that a limit refuses, goes to its
ordinary handler in `gate`, and both routes share the validators, `policy.admit` and the response builders.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from enum import Enum
from functools import partial
from typing import TYPE_CHECKING, Any, NamedTuple

from google.protobuf import message_factory
from google.protobuf.descriptor import MethodDescriptor, ServiceDescriptor

from kvraft.api.authorization import LEADER_PROBE_KEY
from kvraft.api.errors import RequestError
from kvraft.api.operations import Operation, operations
from kvraft.api.reasons import Reason
from kvraft.api.request_limits import parser
from kvraft.node.serving import Serving
from kvraft.node.writes.overload import Cause
from kvraft.rpc.admission.calls import Call, Calls
from kvraft.rpc.auth.authentication import Authority
from kvraft.rpc.batching import shedding
from kvraft.rpc.batching.batched_reads import BatchedReads
from kvraft.rpc.batching.batched_writes import BatchedWrites
from kvraft.rpc.batching.call_group import CallGroup
from kvraft.rpc.batching.shedding import Intake, Intakes, deadline_ms_of, end_of_cohort
from kvraft.rpc.commands.writes import needs_no_task
from kvraft.rpc.core.header import ResponseHeaders
from kvraft.rpc.users.delivery import leasing
from kvraft.transport.interfaces import Admission, UnaryCalls, UnaryHandler
from kvraft.v1 import common_pb2, kv_pb2, message_pb2
from kvraft.wire.status import DETAILS_TRAILER, from_status

if TYPE_CHECKING:
    from kvraft.transport.nghttp2 import Stream

    Requests = list[tuple[Stream, Any]]


class _Route(NamedTuple):
    operation: Operation
    decode: Callable[[bytes], Any]
    needs_task: Callable[[Any], bool] | None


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
        self._intakes = Intakes()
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

    def admit_unbatched(self, path: str, connection: str, stream: Stream) -> Admission:
        """Sheds the writes that are too large or too slow to be batched. See `BatchingServer`."""
        operation = self._routes[path].operation
        if not operation.changes_state:
            return None
        now_ms, deadline_ms = self._node.now_ms(), deadline_ms_of(stream)
        intake = self._intakes.of(connection, operation.name, deadline_ms - now_ms, now_ms)
        if not intake.admit(1, now_ms):
            self._count_refusals(operation, 1)
            return shedding.STATUS
        intake.in_flight += 1
        return partial(self._end_unbatched, intake, deadline_ms)

    def _end_unbatched(
        self, intake: Intake, deadline_ms: int, code: Enum, trailers: Mapping[str, str | bytes]
    ) -> None:
        intake.in_flight -= 1
        if code.name == "OK":
            intake.served += 1
            return
        details = trailers.get(DETAILS_TRAILER)
        reason = from_status(details).reason if isinstance(details, bytes) else None
        intake.note_failure(reason, deadline_ms - self._node.now_ms())

    def _route(self, method: MethodDescriptor, *, has_handler: bool) -> _Route | None:
        """Returns how a method's calls are batched; None if each needs a task."""
        request = message_factory.GetMessageClass(method.input_type)
        operation = operations()[request]
        if request is kv_pb2.GetRequest:
            return _Route(operation, parser(request), self._is_unbatched_get)
        if request is message_pb2.LeaseMessagesRequest:
            return _Route(operation, parser(request), self._is_unbatched_lease)
        if not needs_no_task(request, has_handler=has_handler):
            return None
        is_send = request is message_pb2.SendMessageRequest
        return _Route(operation, parser(request), _is_ephemeral if is_send else None)

    def _is_unbatched_get(self, request: kv_pb2.GetRequest) -> bool:
        """Returns whether a Get is special, or for another cell. Only its ordinary handler forwards it."""
        cells, owner_id = self._node.cells, request.owner
        is_elsewhere = not cells.serves(owner_id) if owner_id else cells.cell_id != 0
        return is_elsewhere or _is_special_get(request)

    def _is_unbatched_lease(self, request: message_pb2.LeaseMessagesRequest) -> bool:
        """Returns whether a lease may wait, or must be forwarded to the cell that has its messages."""
        return not (leasing.has_results(request) and self._node.cells.serves(request.user_id))

    def _serve(self, route: _Route, unary: UnaryCalls) -> None:
        """Serves the calls that arrived together, except for the excess of writes."""
        operation, arrived = route.operation, unary.requests
        if not operation.changes_state:
            self._decode(route, unary, arrived, None)
            return
        now_ms, start = self._node.now_ms(), 0
        while start < len(arrived):  # the calls usually have the same timeout
            end = end_of_cohort(arrived, start, now_ms)
            timeout_ms = deadline_ms_of(arrived[start][0]) - now_ms
            intake = self._intakes.of(unary.peer(), operation.name, timeout_ms, now_ms)
            first_refused = start + intake.admit(end - start, now_ms)
            if first_refused < end:
                unary.fail_all(arrived[first_refused:end], shedding.STATUS)
                self._count_refusals(operation, end - first_refused)
            self._decode(route, unary, arrived[start:first_refused], intake)
            start = end

    def _decode(self, route: _Route, unary: UnaryCalls, arrived: Requests, intake: Intake | None) -> None:
        """Decodes calls, and batches them. An invalid one goes to its ordinary handler, which reports the
        error. Only writes have an intake."""
        _, decode, needs_task = route
        requests: Requests = []
        for stream, data in arrived:
            try:
                request = decode(data)
            except RequestError:
                unary.serve_in_task(stream)
                continue
            if needs_task is not None and needs_task(request):
                unary.serve_in_task(stream)
            else:
                requests.append((stream, request))
        if self._calls.meters.tracer is not None:  # each call is sampled and has spans of its own
            for each in requests:
                self._accept(route, unary, [each], intake)
        elif requests:
            self._accept(route, unary, requests, intake)

    def _count_refusals(self, operation: Operation, count: int) -> None:
        self._calls.meters.calls[operation.name].ended[Reason.OVERLOADED.name] += count
        self._node.overload.count(Cause.DEADLINE, count)

    def _accept(self, route: _Route, unary: UnaryCalls, requests: Requests, intake: Intake | None) -> None:
        """Authenticates and counts the calls as one group. If either fails, each call gets its ordinary
        handler."""
        calls, count = self._calls, len(requests)
        call = Call(calls, unary.peer())
        call.context = unary
        if calls.on_call is not None:
            calls.on_call(call)
        if self._is_authenticated(call) and calls.enter_many(call.connection, count):
            group = CallGroup(self._node, calls, route.operation, unary, call, count=count)
            if intake is None:
                group.variables.run(self._reads.accept, group, requests)
            else:
                group.variables.run(self._writes.accept, route.operation, intake, group, requests)
        else:
            for stream, _ in requests:
                unary.serve_in_task(stream)

    def _is_authenticated(self, call: Call) -> bool:
        try:
            return self._authority.authenticate_now(call)
        except Exception:  # noqa: BLE001 - the ordinary handler meets it again, and reports it
            return False
