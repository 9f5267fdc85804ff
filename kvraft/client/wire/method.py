"""The RPCs of the gRPC API as typed values."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Any, Generic, TypeVar

from google.protobuf.message import Message

from kvraft.api.operations import of_rpc

ResponseT = TypeVar("ResponseT", bound=Message)


@dataclass(frozen=True, slots=True)
class Method(Generic[ResponseT]):
    """An RPC that returns `ResponseT`, or a stream of it. Its `operation` option decides about retries."""

    path: str
    """As in HTTP/2's `:path`: /package.Service/Method."""
    parse: Callable[[bytes], ResponseT]
    headers: tuple[tuple[str, str], ...] = ()
    """Metadata that each unary call sends."""
    is_keyed: bool = False
    """Whether the caller gives each request an idempotency key."""
    changes_state: bool = field(init=False)
    """Whether an attempt without a response may have been applied."""
    is_repeatable: bool = field(init=False)
    """Whether sending it again after such an attempt does no more than sending it once."""
    owners: tuple[str, ...] = field(init=False)
    """The request fields that identify the owners of the data."""

    def __post_init__(self) -> None:
        operation = of_rpc(self.path)
        object.__setattr__(self, "changes_state", operation.changes_state)
        object.__setattr__(self, "is_repeatable", operation.is_repeatable or self.is_keyed)
        object.__setattr__(self, "owners", operation.owners)

    @property
    def name(self) -> str:
        return self.path.rpartition("/")[2]


_METHODS: dict[type[Message], Method[Any]] = {}


def rpc(response: type[ResponseT]) -> Method[ResponseT]:
    """Returns the RPC that has this response. It must be declared in the same proto file."""
    if response not in _METHODS:
        descriptor: Any = response.DESCRIPTOR
        methods = (each for service in descriptor.file.services_by_name.values() for each in service.methods)
        (found,) = (each for each in methods if each.output_type is descriptor)
        _METHODS[response] = Method(
            f"/{found.containing_service.full_name}/{found.name}", response.FromString
        )
    return _METHODS[response]


def serialize(request: Message) -> bytes:
    """Returns the bytes of any request."""
    return request.SerializeToString()
