"""Errors for the etcd RPCs that the proxy does not support. Each names the kvraft equivalent."""

from __future__ import annotations

from collections.abc import AsyncIterator, Mapping
from typing import Any

import grpc

_ALTERNATIVES: Mapping[str, str] = {
    "/etcdserverpb.Cluster/": "use `kvctl member` to add and remove members",
    "/etcdserverpb.Auth/": "use `kvctl role`, `kvctl principal` and `kvctl token` to manage permissions",
    "/etcdserverpb.Maintenance/Snapshot": "use `kvctl backup create` to take a backup",
    "/etcdserverpb.Maintenance/MoveLeader": "use `kvctl member lead` to transfer leadership",
    "/etcdserverpb.Maintenance/Hash": "nodes compare their state automatically; see `kvctl log verify`",
}
"""The advice for each prefix of an RPC path."""


class Unsupported(grpc.GenericRpcHandler):
    """The fallback handler. It must be registered last, because its prefixes also match supported RPCs."""

    def service(
        self, handler_call_details: grpc.HandlerCallDetails
    ) -> grpc.RpcMethodHandler[bytes, bytes] | None:
        """Returns a handler that fails with advice, or None for gRPC's plain UNIMPLEMENTED."""
        path = handler_call_details.method
        instead = next((text for start, text in _ALTERNATIVES.items() if path.startswith(start)), None)
        if instead is None:
            return None

        async def refuse(_: AsyncIterator[bytes], context: grpc.aio.ServicerContext[Any, Any]) -> None:
            message = f"kvraft does not serve {path.rpartition('/')[2]}: {instead}"
            await context.abort(grpc.StatusCode.UNIMPLEMENTED, message)

        return grpc.stream_stream_rpc_method_handler(refuse)
