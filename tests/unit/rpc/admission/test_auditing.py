"""An audited operation proceeds if its entry is refused, so the caller's deadline must not refuse it."""

from __future__ import annotations

import asyncio
from types import SimpleNamespace

from kvraft.api.operations import operations
from kvraft.node.connection_limits import DEADLINE
from kvraft.rpc.admission.auditing import Auditor
from kvraft.rpc.admission.calls import set_deadline
from kvraft.v1 import cluster_pb2


def test_the_audit_entry_has_no_deadline_but_the_operation_keeps_it() -> None:
    has_deadline = []

    async def write(*_, **__) -> None:
        owner, _ = DEADLINE.get()
        has_deadline.append(owner is not None and owner() is asyncio.current_task())

    async def call() -> None:
        set_deadline(0.01)
        request = cluster_pb2.TransferLeadershipRequest()
        await Auditor(SimpleNamespace(write=write))(operations()[type(request)], request)
        await write()

    asyncio.run(call())
    assert has_deadline == [False, True]
