"""Relays calls to this cell's leader, for clients that cannot reach it.

A client asks for that with `RELAY_HEADER`. The leader admits the call again with the client's credentials.
The header is not passed on, so a call is relayed only once.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable
from typing import Any

from google.protobuf.descriptor import MethodDescriptor

from kvraft.api.authorization import RELAY_HEADER
from kvraft.api.errors import RequestError
from kvraft.api.reasons import Reason
from kvraft.node.serving import Serving
from kvraft.rpc.admission.callers import header_of
from kvraft.rpc.admission.calls import CALL
from kvraft.rpc.cells.router import Behavior, Forwarding, Router
from kvraft.rpc.core.context import Context

METHODS = frozenset({"Multiplex", "ReceiveMessages", "SendMessage", "GetUserStatus", "Status"})
"""The RPCs that only the leader serves, or serves in full. Of the sends, only ephemeral ones need it."""
_CHECK_S = 0.5


def wrap(router: Router, method: MethodDescriptor, behavior: Behavior) -> Behavior:
    """Returns the handler of an RPC, as `Router.wrap` does. It also relays the calls that ask for it."""
    routed, node = router.wrap(method, behavior), router.node

    def serve(request: Any, context: Context) -> Awaitable[Any]:
        is_stored = method.name == "SendMessage" and not request.ephemeral
        if is_stored or header_of(context, RELAY_HEADER) is None or node.leads:
            return routed(request, context)
        return _relay(node, Forwarding(router, method, request, context))

    return serve if method.name in METHODS else routed


async def _relay(node: Serving, forwarding: Forwarding) -> Any:
    monitor = asyncio.create_task(_end_with_leader(node, node.leader_id))
    try:
        return await forwarding.run(None, needs_leader=True)
    finally:
        monitor.cancel()


async def _end_with_leader(node: Serving, leader_id: int | None) -> None:
    """Ends the current call when this node stops following a leader, which may hang and never end it."""
    while node.leader_id == leader_id and not node.is_stopping:  # noqa: ASYNC110 - there is no such event
        await asyncio.sleep(_CHECK_S)
    CALL.get().refuse(RequestError.of(Reason.CONNECTION_LOST, "the relay to the leader has ended"))
