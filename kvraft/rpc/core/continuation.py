"""Completes a batch that exceeds the work budget of one log entry, unless the client sets `allow_partial`.

The state machine refuses the tail of such a batch with TOO_MUCH_WORK, so the node proposes it as further
commands; other writes run between them. Each has an idempotency key derived from the batch's request ID, so a
retry through any node applies nothing twice.

Clients that set `allow_partial` resend the tail themselves, and authenticated ones must do so.
"""

from __future__ import annotations

import asyncio
import hashlib
from collections.abc import Sequence
from dataclasses import replace

from kvraft.api import errors
from kvraft.api.errors import RequestError
from kvraft.api.limits import LIST_ANSWER_BYTES_MAX, REMEMBERED_MS, VALUE_BYTES_MAX
from kvraft.api.reasons import Reason
from kvraft.internal.v1 import command_pb2
from kvraft.machine import keys
from kvraft.machine.results import Answer, Failed, ListResult, returned_bytes
from kvraft.node.cells.parts import ListOptions
from kvraft.node.connection_limits import CALLER
from kvraft.node.serving import Serving
from kvraft.rpc.core.rules import Write

RETURNED_BYTES_MAX = 3_584 << 10
"""Stored data in one response. The rest of gRPC's 4 MiB is left for keys and framing. It is also the most
that one list returns, so only a continued batch can exceed it."""


class BatchWriter:
    """Proposes the command lists of one Pipeline stream in order, or those of unary calls."""

    __slots__ = ("_failures", "_node", "_order")

    def __init__(self, node: Serving) -> None:
        self._node = node
        self._order = asyncio.Lock()
        """Held for a batch that may be continued, so that no later one overtakes its tail."""
        self._failures = 0
        """How many batches have failed while they held `_order`."""

    async def write(
        self, write: Write, *, allow_partial: bool, options: ListOptions, may_be_split: bool = False
    ) -> Answer:
        """Proposes a list and returns its outcome, a ListResult. Raises RequestError.

        `may_be_split` makes later lists wait for this one's tail. Unary calls leave it unset, because
        concurrent calls have no order."""
        failures = self._failures
        async with self._order:
            # `Proposals` fails the followers of a failed batch, but has not seen those that waited here.
            if self._failures != failures:
                raise errors.not_applied()
            if may_be_split and not CALLER.get().name:  # only an anonymous client's batch is continued
                try:
                    return await self._complete(write, options)
                except RequestError:
                    self._failures += 1
                    raise
        # Any other batch only passes through the lock, so that several can be in flight.
        return await (self._propose if allow_partial else self._complete)(write, options)

    async def _propose(self, write: Write, options: ListOptions) -> Answer:
        return await self._node.write(
            write.command, grows_state=write.grows_state, work=write.work, options=options
        )

    async def _complete(self, write: Write, options: ListOptions) -> Answer:
        """Proposes a list, and then its skipped commands until none is left or the response would be too
        large."""
        options = replace(options, on_progress=None)  # a tail's positions are not those of the batch
        answer = await self._propose(write, options)
        # Without sharding, the skipped commands are always the tail.
        examined = _parts(answer) if self._node.cells.is_sharded else _parts(answer)[-1:]
        if not any(map(_is_skipped, examined)):
            return answer
        batch, parts = command_pb2.Command.FromString(write.command), list(_parts(answer))
        # In a sharded cluster only cell 0's commands are skipped, so they need not be consecutive.
        while (skipped := [at for at, part in enumerate(parts) if _is_skipped(part)]) and _has_room(parts):
            start = skipped[0]
            tail = command_pb2.Command(idempotency_key=_key_of(batch, start))
            if CALLER.get().name:  # it resends the tail under a new ID, which must not apply it twice
                self._check_not_continued(tail.idempotency_key)
                return answer
            tail.list.commands.extend(batch.list.commands[at] for at in skipped)
            try:
                answer = await self._propose(
                    Write(tail.SerializeToString(), write.grows_state, write.work), options
                )
            except RequestError as error:
                if error.applied == "unknown":
                    raise
                # The first part was applied, so the client must not be told that nothing was.
                raise errors.outcome_unknown(f"the batch was applied in part ({error.reason.name})") from None
            for at, part in zip(skipped, _parts(answer), strict=True):
                parts[at] = part
        return Answer(answer.revision, ListResult(_fitting(parts)))

    def _check_not_continued(self, key: bytes) -> None:
        """Raises RequestError if an attempt made before auth was enabled has applied the tail."""
        rows = keys.keyed_answer_keys(self._node.clock_ms // REMEMBERED_MS, "", key)
        if any(map(self._node.state.get, rows)):
            raise RequestError.of(Reason.ANSWER_ERASED, "the batch was applied before auth was enabled")


def _parts(answer: Answer) -> Sequence[Answer]:
    assert isinstance(answer.result, ListResult), answer
    return answer.result.answers


def _is_skipped(part: Answer) -> bool:
    return isinstance(part.result, Failed) and part.result.reason is Reason.TOO_MUCH_WORK


def _key_of(batch: command_pb2.Command, start: int) -> bytes:
    """Returns the idempotency key of the commands from `start` on; empty if the batch has no request ID."""
    if not batch.client_id and not batch.idempotency_key:
        return b""
    request_id = b"%d %d %b" % (batch.client_id, batch.sequence, batch.idempotency_key)
    return hashlib.sha256(b"tail %d of %b" % (start, request_id)).digest()


def _has_room(parts: Sequence[Answer]) -> bool:
    """Returns whether the results of one more list are expected to fit in the response."""
    sizes = [returned_bytes(part.result) for part in parts]
    # The command that reaches a list's limit still returns its result: one value, or as much as any so far.
    return sum(sizes) + LIST_ANSWER_BYTES_MAX + max(VALUE_BYTES_MAX, *sizes) <= RETURNED_BYTES_MAX


def _fitting(parts: Sequence[Answer]) -> tuple[Answer, ...]:
    """Replaces the results that overflow the response, which the client would otherwise lose as a whole. Only
    a transaction's result can be larger than `_has_room` expects.

    Every command keeps its position, and later results that fit are kept. ANSWER_TOO_LARGE means that the
    command was applied, whereas TOO_MUCH_WORK would have it resent."""
    fitting, bytes_left = [], RETURNED_BYTES_MAX
    for part in parts:
        if (size_bytes := returned_bytes(part.result)) > bytes_left:
            fitting.append(Answer(part.revision, Failed(Reason.ANSWER_TOO_LARGE)))
        else:
            fitting.append(part)
            bytes_left -= size_bytes
    return tuple(fitting)
