"""Adapts responses for released clients that cannot decode a newer enum value.

The Python library of 0.2.0 raises KeyError on RESOURCE_PUSH_FEED. That of 0.3.0 sends the same requests, so
both receive a placeholder: a grant on the user prefix `<push-feed>`. Requests may contain the placeholder, so
a program that reads a role and writes it back keeps the grant.
"""

from __future__ import annotations

from collections.abc import Iterable

from google.protobuf.message import Message

from kvraft.api.authorization import CLIENT_HEADER
from kvraft.rpc.context import UnaryContext
from kvraft.v1 import auth_pb2, operation_pb2

ADAPTED_RPCS = ("GetAuth", "WhoAmI")
_PUSH_FEED_PLACEHOLDER = "<push-feed>"


def adapt(response: Message, context: UnaryContext) -> None:
    """Edits the response of one of `ADAPTED_RPCS` in place, if the caller may be an old library."""
    if not _may_be_old_library(context):
        return
    if isinstance(response, auth_pb2.GetAuthResponse):
        for role in response.roles:
            _insert_placeholders(role.grants)
    elif isinstance(response, auth_pb2.WhoAmIResponse):
        _insert_placeholders(response.grants)


def resolve_placeholder(grant: auth_pb2.Grant) -> None:
    """Replaces a placeholder in a request with the grant that it stands for."""
    if grant.users == _PUSH_FEED_PLACEHOLDER:
        grant.resource = operation_pb2.RESOURCE_PUSH_FEED


def _may_be_old_library(context: UnaryContext) -> bool:
    """Later libraries put their own name first in the user agent. `CLIENT_HEADER` identifies a gateway or
    console of 0.3.0."""
    headers = dict(context.invocation_metadata() or ())
    return str(headers.get("user-agent")).startswith("grpc-python-asyncio/") and CLIENT_HEADER not in headers


def _insert_placeholders(grants: Iterable[auth_pb2.Grant]) -> None:
    for grant in grants:
        if grant.resource == operation_pb2.RESOURCE_PUSH_FEED:
            grant.users = _PUSH_FEED_PLACEHOLDER
