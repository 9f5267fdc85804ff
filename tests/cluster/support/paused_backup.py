"""A backup whose reader pauses, so that its read snapshot stays open."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import grpc

from kvraft.backup.parts import Contents
from kvraft.v1 import backup_pb2, cluster_pb2_grpc

_OPTIONS = [("grpc.enable_http_proxy", 0), ("grpc.http2.bdp_probe", 0)]
BALLAST = {b"ballast/%d" % number: bytes(300_000) for number in range(6)}
"""Keys that exceed the flow-control window, so that the scan pauses before the later ones."""


@asynccontextmanager
async def paused_backup(address: str) -> AsyncIterator[None]:
    """Pauses after the manifest, and afterwards checks the rows against the digest. Raises AioRpcError."""
    async with grpc.aio.insecure_channel(address, options=_OPTIONS) as channel:
        call = cluster_pb2_grpc.ClusterServiceStub(channel).Backup(backup_pb2.BackupRequest())
        contents = Contents()
        contents.take(await call.read())
        yield
        while (part := await call.read()) is not grpc.aio.EOF:
            contents.take(part)
        contents.finish()
