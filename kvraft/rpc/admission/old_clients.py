"""Adapts responses for released clients that cannot decode a newer enum value.

The Python library of 0.2.0 raises KeyError on RESOURCE_PUSH_FEED. That of 0.3.0 sends the same requests, so
both receive a placeholder: a grant on the user prefix `<push-feed>`. Requests may contain the placeholder, so
a program that reads a role and writes it back keeps the grant. Neither release knows RESOURCE_CHANGE_FEED,
which becomes `<change-feed>`.
"""

from __future__ import annotations

from collections.abc import Container, Iterable

from google.protobuf.message import Message

from kvraft.api.authorization import CLIENT_HEADER
from kvraft.rpc.core.context import UnaryContext
from kvraft.v1 import auth_pb2, operation_pb2

ADAPTED_RPCS = ("GetAuth", "WhoAmI")
_PLACEHOLDERS = {
    operation_pb2.RESOURCE_PUSH_FEED: "<push-feed>",
    operation_pb2.RESOURCE_CHANGE_FEED: "<change-feed>",
}


def adapt(response: Message, context: UnaryContext) -> None:
    """Edits the response of one of `ADAPTED_RPCS` in place, if the caller may be an old library."""
    unknown = _unknown_resources(context)
    if isinstance(response, auth_pb2.GetAuthResponse):
        for role in response.roles:
            _insert_placeholders(role.grants, unknown)
    elif isinstance(response, auth_pb2.WhoAmIResponse):
        _insert_placeholders(response.grants, unknown)


def resolve_placeholder(grant: auth_pb2.Grant) -> None:
    """Replaces a placeholder in a request with the grant that it stands for."""
    for resource, placeholder in _PLACEHOLDERS.items():
        if grant.users == placeholder:
            grant.resource = resource


def _unknown_resources(context: UnaryContext) -> Container[int]:
    """Later libraries put their own name first in the user agent. `CLIENT_HEADER` identifies a gateway or
    console of 0.3.0."""
    headers = dict(context.invocation_metadata() or ())
    if not str(headers.get("user-agent")).startswith("grpc-python-asyncio/"):
        return ()
    return (operation_pb2.RESOURCE_CHANGE_FEED,) if CLIENT_HEADER in headers else _PLACEHOLDERS


def _insert_placeholders(grants: Iterable[auth_pb2.Grant], unknown: Container[int]) -> None:
    for grant in grants:
        if grant.resource in unknown:
            grant.users = _PLACEHOLDERS[grant.resource]
