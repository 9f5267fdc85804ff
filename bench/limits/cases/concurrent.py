"""As many reads at once as one BatchCall or one connection may have. Their slices must not add up."""

from __future__ import annotations

import asyncio

from bench.limits.cases import users
from bench.limits.cases.users import ANN, ANN_DEVICE, BOB, PAYLOAD, message, send, user_ids
from bench.limits.catalog import State
from bench.limits.cell import Cell, Fields
from kvraft.api import limits

_MESSAGES, _STREAMS = 210, 60
"""The messages fill more than one slice of any read."""


@State.of(gate_scale=0.1)
async def concurrent_reads(cell: Cell) -> None:
    await users.lift_queue_quota(cell)
    await users.subscribe(cell)
    await users.register(cell, [ANN, BOB, *(others := user_ids(100))])
    await cell.write(send(message(1, BOB, user_id=each)) for each in others)
    await cell.write(send(message(each, BOB, PAYLOAD[:2_500], user_id=ANN)) for each in range(_MESSAGES))
    await cell.call("PurgeQueue", **ANN_DEVICE)
    await cell.write(send(message(-each, BOB, PAYLOAD[:2_500], user_id=ANN)) for each in range(1, _MESSAGES))


def _add_batch(method: str, **request: object) -> None:
    requests: list[Fields] = [request] * limits.BATCH_CALL_MAX
    concurrent_reads.add(f"BatchCall-{method}", "BatchCall", lambda cell: cell.batch_call(method, requests))


_add_batch("ListSubscriptions")
_add_batch("LookupMessage", user_id=ANN, sender_id=BOB, message_id="unknown")
_add_batch("GetUndeliveredMessages", user_id=ANN)
_add_batch("PreviewLifetimePolicy")


@concurrent_reads.case("ExportUser")
async def first_pieces(cell: Cell) -> None:
    async def read_some() -> None:
        async with cell.stream("ExportUser") as stream:
            await stream.send(user_id=ANN)
            await stream.end()
            await stream.read()

    await asyncio.gather(*(read_some() for _ in range(cell.scaled(_STREAMS))))
