"""The RPCs that a device can call: all unary ones."""

from __future__ import annotations

from collections.abc import Mapping
from functools import cache
from typing import NamedTuple

from google.protobuf import message_factory
from google.protobuf.message import Message

from kvraft.api.operations import Operation, operations, rpcs
from kvraft.proxy.parsing import invalid


class Method(NamedTuple):
    """A unary RPC."""

    name: str
    operation: Operation
    request: type[Message]
    response: type[Message]
    can_wait: bool
    """Whether its request can ask for a long poll."""


@cache
def methods() -> Mapping[bytes, Method]:
    """Returns them by name, in UTF-8."""
    found = {}
    for method in rpcs().values():
        if not (method.client_streaming or method.server_streaming):
            request, response = map(message_factory.GetMessageClass, (method.input_type, method.output_type))
            can_wait = "wait" in method.input_type.fields_by_name
            operation = operations()[request]
            found[method.name.encode()] = Method(method.name, operation, request, response, can_wait)
    return found


def method_named(name: str) -> Method:
    """Raises InvalidArgument if there is no such method."""
    if (method := methods().get(name.encode())) is None:
        raise invalid(f"method {name[:50]!r} is not an RPC that a device can call, such as SendMessage")
    return method
