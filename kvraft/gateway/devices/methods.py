"""The RPCs that a device can call: all unary ones, except the long polls."""

from __future__ import annotations

from collections.abc import Mapping
from functools import cache
from typing import NamedTuple

from google.protobuf import message_factory
from google.protobuf.message import Message

from kvraft.api.operations import Operation, operations
from kvraft.gateway.unary import unary_methods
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
    return {
        method.name: Method(
            method.name, operations()[request], request, message_factory.GetMessageClass(method.output_type)
        )
        for method, request in ((each.method, each.request) for each in unary_methods().values())
        if method.name not in _LONG_POLLS
    }


def method_named(name: str) -> Method:
    """Raises InvalidArgument if there is no such method."""
    if (method := _methods().get(name)) is None:
        raise invalid(f"method {name[:50]!r} is not an RPC that a device can call, such as SendMessage")
    return method
