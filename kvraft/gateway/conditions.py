"""Conditional requests for keys (RFC 9110, section 13). The ETag of a key is its `mod_revision`."""

from __future__ import annotations

from typing import Any

from google.protobuf.message import Message
from starlette.requests import Request

from kvraft.gateway.calls import GatewayCall
from kvraft.gateway.reading import read_revision
from kvraft.proxy.parsing import invalid
from kvraft.proxy.problems import Problem
from kvraft.v1 import kv_pb2


def etag_of(response: Message) -> str | None:
    """Returns the ETag of the key that was read or written, if there is one."""
    if isinstance(response, kv_pb2.GetResponse) and response.HasField("kv"):
        return f'"{response.kv.mod_revision}"'
    return f'"{response.header.revision}"' if isinstance(response, kv_pb2.PutResponse) else None


def is_not_modified(request: Request, etag: str | None) -> bool:
    """Evaluates the conditions of a read: returns whether to respond 304. Raises Problem (412)."""
    revision = etag and etag.strip('"')
    required = _tags(request, "if-match")
    if required and not required & {"*", revision}:
        raise _mismatch(etag)
    return etag is not None and bool(_tags(request, "if-none-match") & {"*", revision, f"W/{revision}"})


async def write(call: GatewayCall, request: Request, asked: Any) -> Message:
    """Executes a write under the request's conditions, if any. Raises Problem (412) and KvraftError."""
    expected = _expected_revision(request, asked)
    if expected is None:
        return await call.invoke(asked)
    if asked.return_previous:
        raise invalid("return_previous cannot be combined with a condition")
    swap = kv_pb2.CompareAndSetRequest(key=asked.key, expected_revision=expected)
    if asked.HasField("owner"):
        swap.owner = asked.owner
    if asked.HasField("request_id"):
        swap.request_id.CopyFrom(asked.request_id)
    deletes = isinstance(asked, kv_pb2.DeleteRequest)
    if deletes:
        swap.delete = True
    else:
        swap.value, swap.lease_id = asked.value, asked.lease_id
        swap.keep_expiry = asked.keep_expiry
        if asked.HasField("ttl"):
            swap.ttl.CopyFrom(asked.ttl)
    response = await call.invoke(swap)
    assert isinstance(response, kv_pb2.CompareAndSetResponse)
    if not response.succeeded:
        raise _mismatch(f'"{response.current.mod_revision}"' if response.HasField("current") else None)
    if deletes:
        return kv_pb2.DeleteResponse(header=response.header, deleted=True)
    return kv_pb2.PutResponse(header=response.header)


def _expected_revision(request: Request, asked: Message) -> int | None:
    """Returns 0 if the key must not exist, None without a condition. Unsupported conditions are refused."""
    tag, other_tag = request.headers.get("if-match"), request.headers.get("if-none-match")
    if tag is None and other_tag is None:
        return None
    if isinstance(asked, kv_pb2.PutRequest) and tag is None and other_tag == "*":
        return 0
    if isinstance(asked, (kv_pb2.PutRequest, kv_pb2.DeleteRequest)) and tag and other_tag is None:
        revision = read_revision("If-Match", tag.strip('"'))
        if revision:
            return revision
    raise invalid("writes support `If-Match` with one ETag for a key, and `If-None-Match: *` for a new key")


def _tags(request: Request, header: str) -> set[str]:
    """Returns the entity tags of a header, without quotes."""
    return {
        tag.strip().replace('"', "") for line in request.headers.getlist(header) for tag in line.split(",")
    }


def _mismatch(etag: str | None) -> Problem:
    if etag is None:
        return Problem(412, "ETAG_MISMATCH", "the resource does not exist or has no ETag")
    return Problem(412, "ETAG_MISMATCH", f"the current ETag is {etag}; read again", headers={"ETag": etag})
