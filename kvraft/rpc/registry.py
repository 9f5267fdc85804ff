"""Maps the RPCs of the gRPC API to their handlers.

A servicer's method serves the RPC of the same name. An RPC without such a method is one log command, which
`kvraft.rpc.commands.writes` serves.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from typing import Any

import grpc
from google.protobuf import message_factory
from google.protobuf.descriptor import MethodDescriptor, ServiceDescriptor

from kvraft.api.operations import contract
from kvraft.rpc.commands.writes import COMMANDS, Writes
from kvraft.wire.servers import method_handler

Wrap = Callable[[MethodDescriptor, Any], Any]
"""Returns the handler of an RPC, given the one that serves it from this node's state."""


class NotServedError(Exception):
    """The gRPC API has an RPC without a handler. Raised at startup, rather than at the first call."""


def client_services() -> Iterator[ServiceDescriptor]:
    """Yields the services of the public gRPC API."""
    for file in contract():
        yield from file.services_by_name.values()


def handlers(
    service: ServiceDescriptor, servicer: object, writes: Writes, wrap: Wrap = lambda _, behavior: behavior
) -> Mapping[str, grpc.RpcMethodHandler[Any, Any]]:
    """Returns the handlers of a service by RPC name. Raises NotServedError."""
    return {method.name: _handler(method, servicer, writes, wrap) for method in service.methods}


def _handler(
    method: MethodDescriptor, servicer: object, writes: Writes, wrap: Wrap
) -> grpc.RpcMethodHandler[Any, Any]:
    request = message_factory.GetMessageClass(method.input_type)
    behavior = getattr(servicer, method.name, writes if request in COMMANDS else None)
    if behavior is None:
        raise NotServedError(f"{method.full_name} has no log command and no handler in {servicer}")
    return method_handler(method, wrap(method, behavior))
