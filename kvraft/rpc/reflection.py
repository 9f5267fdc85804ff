"""Server reflection. grpcio's servicer offers only the protocol's version v1alpha, and finds no methods."""

from __future__ import annotations

from typing import Any

import grpc
from google.protobuf import descriptor_pool
from grpc_reflection.v1alpha import reflection, reflection_pb2

from kvraft.rpc.admission.gate import Gate

_V1 = "grpc.reflection.v1.ServerReflection"
"""Its messages have the same encoding as v1alpha's. It is not listed, because grpcio has no descriptor for
it, and tools describe every listed service."""


class _Symbols:
    """The default descriptor pool, in which a method is also a symbol."""

    def __init__(self) -> None:
        self._pool = descriptor_pool.Default()

    def __getattr__(self, name: str) -> Any:
        return getattr(self._pool, name)

    def FindFileContainingSymbol(self, symbol: str) -> Any:  # noqa: N802 - the pool's name
        """Returns the descriptor of a file. Raises KeyError."""
        try:
            return self._pool.FindFileContainingSymbol(symbol)
        except KeyError:
            return self._pool.FindMethodByName(symbol).containing_service.file


def add_reflection(gate: Gate) -> None:
    """Adds both versions of the service, which describe the services that the gate already has."""
    servicer = reflection.aio.ReflectionServicer((*gate.names, reflection.SERVICE_NAME), _Symbols())
    handler = grpc.stream_stream_rpc_method_handler(
        servicer.ServerReflectionInfo,
        reflection_pb2.ServerReflectionRequest.FromString,
        reflection_pb2.ServerReflectionResponse.SerializeToString,
    )
    for service in (_V1, reflection.SERVICE_NAME):
        gate.add_registered_method_handlers(service, {"ServerReflectionInfo": handler})
