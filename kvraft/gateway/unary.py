"""Unary calls of generated clients, gathered with those of others.

A node spends most of a unary call on gRPC itself. Here one is a message and a status, and what many ask at
the same time goes to the cluster together. All other calls are passed on (`relay`).
"""

from __future__ import annotations

from collections.abc import Mapping
from functools import cache, partial
from typing import NamedTuple

from google.protobuf import message_factory
from google.protobuf.descriptor import MethodDescriptor
from google.protobuf.message import Message
from starlette.requests import ClientDisconnect
from starlette.types import Receive, Send

from kvraft.api.operations import rpcs
from kvraft.gateway import refusals
from kvraft.gateway.calls import GatewayCall, Headers, Shared
from kvraft.gateway.grpc_frames import START, framed, refuse
from kvraft.gateway.metrics import GONE
from kvraft.gateway.slots import Slot
from kvraft.proxy.budget import Upload
from kvraft.proxy.parsing import decode
from kvraft.proxy.problems import Overloaded, as_node

_SUCCEEDED = {"type": "http.response.trailers", "headers": [(b"grpc-status", b"0")]}


class Unary(NamedTuple):
    """An RPC."""

    method: MethodDescriptor
    request: type[Message]


@cache
def unary_methods() -> Mapping[str, Unary]:
    """Returns those that are served, by their path."""
    return {
        path: Unary(method, message_factory.GetMessageClass(method.input_type))
        for path, method in rpcs().items()
        if not method.client_streaming and not method.server_streaming
    }


async def serve(shared: Shared, unary: Unary, headers: Headers, receive: Receive, send: Send) -> str:
    """Answers one call. Returns its status."""
    try:
        with Upload(shared.budget, receive) as upload, Slot(shared.slots) as slot:
            call = GatewayCall(shared, unary.method, headers, upload, slot)
            answer = await call.invoke(
                await call.admit(await call.read_grpc(), partial(decode, unary.request))
            )
    except ClientDisconnect:
        return GONE
    except Overloaded as refusal:
        await refusals.refuse_grpc(send, refusal.retry_after_ms)
        return "RESOURCE_EXHAUSTED"
    except Exception as error:  # noqa: BLE001 - `as_node` hides and logs unexpected errors
        failure = as_node(error)
    else:
        await send(START)
        await send({"type": "http.response.body", "body": framed(answer.SerializeToString())})
        await send(_SUCCEEDED)
        return "OK"
    await refuse(send, failure)
    return failure.reason.code
