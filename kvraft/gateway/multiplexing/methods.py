"""The RPCs that a device can call: all unary ones, except the long polls."""

from __future__ import annotations

from collections.abc import Mapping
from functools import cache
from typing import NamedTuple

from google.protobuf import message_factory
from google.protobuf.message import Message

from kvraft.api.operations import Operation, contract, operations
from kvraft.proxy.parsing import invalid

_LONG_POLLS = ("PullMessages", "LeasePushEntries")


class Method(NamedTuple):
    """A unary RPC."""

    name: str
    operation: Operation
    request: type[Message]
    response: type[Message]


@cache
def _methods() -> Mapping[str, Method]:
    found = {}
    for service in (service for file in contract() for service in file.services_by_name.values()):
        for method in service.methods:
            if not (method.client_streaming or method.server_streaming or method.name in _LONG_POLLS):
                request, response = map(
                    message_factory.GetMessageClass, (method.input_type, method.output_type)
                )
                found[method.name] = Method(method.name, operations()[request], request, response)
    return found


def method_named(name: str) -> Method:
    """Raises InvalidArgument if there is no such method."""
    if (method := _methods().get(name)) is None:
        raise invalid(f"method {name[:50]!r} is not an RPC that a device can call, such as SendMessage")
    return method
