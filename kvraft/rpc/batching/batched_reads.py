"""Linearizable Gets of all connections that share one read index."""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING

from kvraft.api.errors import RequestError
from kvraft.api.operations import operations
from kvraft.api.protowire import Writer
from kvraft.machine import fields, keys
from kvraft.machine.records import has_deadline
from kvraft.node.serving import Serving
from kvraft.rpc.admission import policy
from kvraft.rpc.admission.calls import SMALL_RESPONSE_BYTES
from kvraft.rpc.batching.call_group import CallGroup
from kvraft.rpc.core.header import ResponseHeaders, header_field
from kvraft.rpc.kv.deadlines import Deadlines
from kvraft.rpc.kv.key_pages import stored_key
from kvraft.rpc.kv.key_values import write_row
from kvraft.rpc.kv.kv_requests import check_key, check_owner
from kvraft.v1 import common_pb2, kv_pb2

if TYPE_CHECKING:
    from kvraft.transport.nghttp2 import Stream

    Gets = list[tuple[Stream, bytes, str]]
    """With each call's key and owner."""

_GET = operations()[kv_pb2.GetRequest]


class BatchedReads:
    """Collects Gets until the node's next turn, unless the leader's lease lets it serve them at once."""

    __slots__ = ("_collected", "_headers", "_in_flight", "_node")

    def __init__(self, node: Serving, headers: ResponseHeaders) -> None:
        self._node = node
        self._headers = headers
        self._collected: list[tuple[CallGroup, Gets]] = []
        self._in_flight = 0

    def accept(self, group: CallGroup, requests: list[tuple[Stream, kv_pb2.GetRequest]]) -> None:
        """Admits and validates each Get. An invalid one fails alone."""
        call = group.call
        gets: Gets = []
        for stream, request in requests:
            try:
                policy.admit(_GET, request, call)
                check_key("key", key := request.key)
                owner_id = check_owner(request)
            except Exception as error:  # noqa: BLE001 - becomes the status of this call
                group.fail(stream, error)
            else:
                gets.append((stream, key, owner_id))
        if len(gets) < len(requests):
            group.settle()
        if gets and self._node.is_fresh():
            self._read(group, gets, header_field(self._headers.encoded(), self._node.revision), None)
            group.settle()
        elif gets:
            self._collected.append((group, gets))
            self._in_flight += len(gets)
            self._node.collect(self._submit, arrived=len(gets), callers=self._in_flight)

    def _submit(self) -> None:
        """Requests one read index for all Gets that were collected since the last turn."""
        collected, self._collected = self._collected, []
        self._node.when_fresh(partial(self._respond, collected, self._node.now_ms()))

    def _respond(
        self, collected: list[tuple[CallGroup, Gets]], began_ms: int, error: RequestError | None
    ) -> None:
        """Serves the Gets once the state is linearizable, or fails them all with `error`."""
        header = header_field(self._headers.encoded(), self._node.revision)
        stages = {"fresh_ms": self._node.now_ms() - began_ms}
        for group, gets in collected:
            self._in_flight -= len(gets)
            group.note_stages(stages)
            self._read(group, gets, header, error)
            group.settle()

    def _read(self, group: CallGroup, gets: Gets, header: bytes, refusal: RequestError | None) -> None:
        """Responds to a group's Gets. The credentials and the connection's limit are checked only at first
        and after a large response."""
        state_get, must_check = self._node.state.get, refusal is None
        for stream, key, owner_id in gets:
            if owner_id and not self._node.cells.serves(owner_id):  # it has moved during the wait
                group.hand_over(stream)
                continue
            try:
                if must_check:
                    refusal = group.refusal()
                row_key = stored_key(owner_id, key) if owner_id else keys.KV + key
                row = None if refusal else state_get(row_key)
                if row is not None and has_deadline(row):
                    deadlines = Deadlines(
                        self._node, common_pb2.CONSISTENCY_LINEARIZABLE, self._node.clock_ms
                    )
                    row = deadlines.visible(row)
                    if deadlines.is_in_doubt:
                        group.hand_over(stream)
                        continue
                answer: bytes | Exception = refusal or _response(header, key, row)
            except Exception as error:  # noqa: BLE001 - becomes the status of this call
                answer = error
            if isinstance(answer, bytes):
                group.respond(stream, answer)
                must_check = len(answer) > SMALL_RESPONSE_BYTES  # it may have filled the connection
            else:
                group.fail(stream, answer)


def _response(header: bytes, key: bytes, row: bytes | None) -> bytes:
    """Returns an encoded `GetResponse`."""
    if row is None:
        return header
    writer = Writer()
    writer.fields(header)
    write_row(writer, fields.GetResponse_kv, key, row)
    return writer.take()
