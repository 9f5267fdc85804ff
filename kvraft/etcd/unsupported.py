"""What etcd serves and `kvraft etcd` does not: the refusal names what does the same in kvraft."""

from __future__ import annotations

from collections.abc import AsyncIterator, Mapping
from typing import Any

import grpc

_INSTEAD: Mapping[str, str] = {
    "/etcdserverpb.Cluster/": "use `kvctl member` to add and remove members",
    "/etcdserverpb.Auth/": "use `kvctl role`, `kvctl principal` and `kvctl token` to manage permissions",
    "/etcdserverpb.Maintenance/Snapshot": "use `kvctl backup create` to take a backup",
    "/etcdserverpb.Maintenance/MoveLeader": "use `kvctl member lead` to transfer leadership",
    "/etcdserverpb.Maintenance/Hash": "nodes compare their state automatically; see `kvctl log verify`",
}
"""By how the paths begin."""


class Unserved(grpc.GenericRpcHandler):
    """Refuses every call of etcd's protocol that nothing else serves."""

    def service(
        self, handler_call_details: grpc.HandlerCallDetails
    ) -> grpc.RpcMethodHandler[bytes, bytes] | None:
        """Returns what refuses it; None: gRPC does."""
        path = handler_call_details.method
        instead = next((text for start, text in _INSTEAD.items() if path.startswith(start)), None)
        if instead is None:
            return None

        async def refuse(_: AsyncIterator[bytes], context: grpc.aio.ServicerContext[Any, Any]) -> None:
            what = f"kvraft does not serve {path.rpartition('/')[2]}: {instead}"
            await context.abort(grpc.StatusCode.UNIMPLEMENTED, what)

        return grpc.stream_stream_rpc_method_handler(refuse)
