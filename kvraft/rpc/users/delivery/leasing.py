"""LeaseMessages: leases messages to a worker on any node of their cell, with optional long polling.

The calls that wait for one queue form a line. Only the first watches the queue, and it proposes a lease only
for messages that the node's proposals in flight will not take. A new message therefore causes at most one
write for each node, however many workers wait.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterator
from contextlib import contextmanager

from kvraft.api.errors import RequestError
from kvraft.api.limits import MESSAGE_LEASE_MS_DEFAULT, MESSAGE_LEASE_S_MAX
from kvraft.internal.v1.command_pb2 import Command
from kvraft.machine.results import UserDataResult
from kvraft.machine.users.core import keys
from kvraft.machine.users.core.rows import has_device
from kvraft.machine.users.messages.leasing import work_of
from kvraft.machine.users.queues import message_leases, queues
from kvraft.machine.users.queues.queue_rows import decode_entry
from kvraft.node.serving import Serving
from kvraft.rpc.core import rules
from kvraft.rpc.core.freshness import check_served
from kvraft.rpc.core.header import ResponseHeaders
from kvraft.rpc.core.meters import idle
from kvraft.rpc.core.pacing import Wakeup
from kvraft.rpc.users.messages.message_requests import check_lease
from kvraft.rpc.users.messages.receive_requests import PULL_WAIT_S_MAX, seconds
from kvraft.rpc.validation.edit_checks import check_duration
from kvraft.v1.message_pb2 import (
    LeaseMessagesCommand,
    LeaseMessagesRequest,
    LeaseMessagesResponse,
    LeaseMessagesResult,
)

_EARLY_S = 0.02
"""The backoff after a lease that found nothing. This node's clock may be ahead of the leader's."""


class _Line:
    """The calls that wait for one queue."""

    __slots__ = ("calls", "claimed", "retry_at_s", "waiting")

    def __init__(self) -> None:
        self.calls = 0
        """Those that wait, and those whose lease is in flight."""
        self.waiting: dict[Wakeup, None] = {}
        """In order of arrival."""
        self.claimed = 0
        """The number of messages that the leases in flight may take."""
        self.retry_at_s = 0.0
        """The end of the backoff, in loop time."""

    def is_first(self, call: Wakeup) -> bool:
        return next(iter(self.waiting), None) is call

    def wake_first(self) -> None:
        if self.waiting:
            next(iter(self.waiting)).set()


class Leasing:
    """Serves the leases of one node."""

    def __init__(self, node: Serving, headers: ResponseHeaders) -> None:
        self._node = node
        self._headers = headers
        self._lines: dict[tuple[str, str], _Line] = {}

    async def serve(self, request: LeaseMessagesRequest) -> LeaseMessagesResponse:
        """Applies the request's results, and leases messages. Raises RequestError."""
        command = _command_of(request)
        ends_at_s = asyncio.get_running_loop().time() + seconds("wait", request.wait, PULL_WAIT_S_MAX)
        if await self._is_needless(command.user_data.lease_messages):
            response, is_stored = (
                self._response(request.user_id, request.device_id, self._node.revision),
                False,
            )
        else:  # it does not wait in line, because a retry may have a stored lease
            response, is_stored = await self._lease(command)
        if is_stored or not request.HasField("wait"):
            return response
        try:
            leased = await self._lease_when_available(command, ends_at_s)
        except RequestError as error:
            # The results have been applied. If the error persists, the worker's next call gets it.
            if error.applied == "no" and request.previous_lease_revision:
                return response
            raise
        if leased is None:
            return response
        leased.lost_seqs[:] = response.lost_seqs
        return leased

    async def _is_needless(self, request: LeaseMessagesCommand) -> bool:
        """Returns whether a lease has no results and its queue is empty, so that not even a stored lease can
        hold a message. Raises RequestError."""
        if request.seqs or request.nacks or not self._is_empty(request.user_id, request.device_id):
            return False
        await self._node.fresh()
        check_served(self._node)
        return self._is_empty(request.user_id, request.device_id)

    def _is_empty(self, user_id: str, device_id: str) -> bool:
        """Returns whether a device has no message, and a lease would not be refused."""
        state = self._node.state
        if queues.find(state, user_id, device_id).live:
            return False
        return (
            has_device(state, user_id, device_id) and state.get(keys.session_key(user_id, device_id)) is None
        )

    def _response(self, user_id: str, device_id: str, revision: int) -> LeaseMessagesResponse:
        """Returns a response without messages."""
        row = queues.find(self._node.state, user_id, device_id)
        return LeaseMessagesResponse(
            header=self._headers.at(revision), ack_floor=row.ack_floor, next_seq=row.next_seq
        )

    async def _lease_when_available(self, command: Command, ends_at_s: float) -> LeaseMessagesResponse | None:
        """Repeats a lease whenever it can succeed. Returns None if the wait ends first."""
        request, clock = command.user_data.lease_messages, asyncio.get_running_loop().time
        device = request.user_id, request.device_id
        with self._line_of(device) as line:
            while await self._wait_in_line(line, device, ends_at_s):
                line.claimed += request.max_messages
                try:
                    response, is_stored = await self._lease(command)
                finally:
                    line.claimed -= request.max_messages
                    line.wake_first()
                if is_stored:
                    return response
                line.retry_at_s = clock() + _EARLY_S
        return None

    @contextmanager
    def _line_of(self, device: tuple[str, str]) -> Iterator[_Line]:
        line = self._lines.setdefault(device, _Line())
        line.calls += 1
        try:
            yield line
        finally:
            line.calls -= 1
            if not line.calls:
                del self._lines[device]

    async def _wait_in_line(self, line: _Line, device: tuple[str, str], ends_at_s: float) -> bool:
        """Waits until the call is the first in line and should propose a lease. Returns False if its wait
        ends or the node stops. Raises RequestError."""
        node, clock = self._node, asyncio.get_running_loop().time
        woken = Wakeup(node.pacer)

        def on_change() -> None:
            if line.is_first(woken):
                woken.set()

        node.queue_waiters.add(device, on_change)
        line.waiting[woken] = None
        try:
            while clock() < ends_at_s and not node.is_stopping:
                woken.clear()
                ready_at_s = self._ready_at_s(line, device, clock()) if line.is_first(woken) else None
                if ready_at_s is not None and ready_at_s <= clock():
                    return True
                with idle():
                    await woken.wait(ends_at_s if ready_at_s is None else min(ready_at_s, ends_at_s))
            return False
        finally:
            node.queue_waiters.remove(device, on_change)
            del line.waiting[woken]
            line.wake_first()

    def _ready_at_s(self, line: _Line, device: tuple[str, str], now_s: float) -> float | None:
        """Returns the loop time at which a further lease can succeed, or None if the queue must change
        first. Raises RequestError."""
        node = self._node
        if (refusal := node.cells.node_refusal) is not None:
            raise refusal
        check_served(node)
        if not has_device(node.state, *device):
            return now_s  # the lease reports it
        row = queues.find(node.state, *device)
        if row.next_seq - 1 - max(row.leased_seq, row.ack_floor) > line.claimed:
            return now_s
        if line.claimed or not row.lease_due_ms:
            return None
        return max(line.retry_at_s, now_s + (row.lease_due_ms - node.time_ms()) / 1_000)

    async def _lease(self, command: Command) -> tuple[LeaseMessagesResponse, bool]:
        """Proposes a lease, and reads those of its messages that it still holds. Also returns whether it took
        any: its result is then stored, and repeating it can lease no others. Raises RequestError."""
        node, request = self._node, command.user_data.lease_messages
        answer = await node.write(command.SerializeToString(), grows_state=False, work=work_of(request))
        assert isinstance(answer.result, UserDataResult), answer
        result = answer.result.response
        assert isinstance(result, LeaseMessagesResult), result
        try:
            await node.at_least(answer.revision)
            check_served(node)
        except RequestError as error:
            raise error.in_doubt() from None
        state, key, now_ms = node.state, keys.queue_key(request.user_id, request.device_id), node.time_ms()
        row = queues.find_by_key(state, key)
        response = self._response(request.user_id, request.device_id, answer.revision)
        response.lost_seqs.extend(result.lost_seqs)
        until_ms = now_ms
        for seq in result.seqs[:]:
            lease = message_leases.find(state, key, seq)
            if lease is not None and lease.revision == answer.revision and lease.until_ms > now_ms:
                entry, until_ms = decode_entry(state.get(keys.entry_key(key, seq)) or b""), lease.until_ms
                message = queues.encoded_message(state, entry)
                response.deliveries.add().MergeFromString(
                    queues.encoded_delivery(row, seq, entry, message, False)
                )
        if response.deliveries:
            response.lease_revision = answer.revision
            response.remaining.FromMilliseconds(until_ms - now_ms)
        return response, bool(result.seqs)


def _command_of(request: LeaseMessagesRequest) -> Command:
    """Validates a request and returns its command. That omits the wait, which a retry may shorten. Raises
    RequestError."""
    if request.HasField("lease_duration"):
        check_duration("lease_duration", request.lease_duration, 1, MESSAGE_LEASE_S_MAX)
    leasing = LeaseMessagesCommand(
        user_id=request.user_id,
        device_id=request.device_id,
        max_messages=request.max_messages or 1,
        lease_ms=request.lease_duration.ToMilliseconds() or MESSAGE_LEASE_MS_DEFAULT,
        previous_lease_revision=request.previous_lease_revision,
        seqs=request.seqs,
        nacks=request.nacks,
    )
    check_lease(leasing)
    leasing.DiscardUnknownFields()
    command = Command(user_data={"lease_messages": leasing})
    rules.set_request_id(command, request.request_id)
    return command
