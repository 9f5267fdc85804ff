"""The measurement of history's size."""

from __future__ import annotations

from contextvars import copy_context

from bench.history_size import PAYLOAD_BYTES, bytes_per_message, generated
from kvraft.machine import features
from kvraft.rpc.admission.calls import CALL, Call, Calls


def test_packing_saves_space_in_a_long_conversation() -> None:
    context = copy_context()
    context.run(CALL.set, Call(Calls(level=lambda: features.LATEST), "bench"))
    workload = generated(200, 100, has_uuids=False, is_group=False)
    unpacked, packed = (context.run(bytes_per_message, workload, is_packed=each) for each in (False, True))
    assert 2 * PAYLOAD_BYTES < packed < unpacked
