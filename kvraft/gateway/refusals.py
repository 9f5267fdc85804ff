"""Refusals for the two busiest protocols, REST and unary gRPC, at the lowest possible cost.

When the gateway's CPU is the bottleneck, each refusal takes time from admitted requests. So the responses are
encoded once for each retry delay, and a REST request is refused before any object is built for it.
"""

from __future__ import annotations

from functools import cache

from starlette.responses import Response
from starlette.types import Message, Receive, Scope, Send

from kvraft.client.errors import KvraftError
from kvraft.gateway.calls import timeout_of, token_of
from kvraft.gateway.grpc_frames import HEADERS, trailers_of
from kvraft.gateway.metrics import METHOD
from kvraft.gateway.routes import Router
from kvraft.gateway.slots import Slots, kind_of
from kvraft.gateway.streaming.sse import EVENTS
from kvraft.proxy.parsing import TRIVIAL_BYTES_MAX
from kvraft.proxy.problems import TYPE, Overloaded, Problem, as_node

_EVENTS = EVENTS.encode()


def problem_response(problem: Problem) -> Response:
    """Returns the HTTP response that reports a problem."""
    return Response(problem.body, problem.status, problem.headers, TYPE)


async def refuse_early(
    slots: Slots, router: Router, scope: Scope, receive: Receive, send: Send
) -> Receive | None:
    """Refuses a small unary REST request whose queue is full, and returns None. For any other request,
    returns the `receive` with which to serve it."""
    found = router.find(scope["method"], scope["raw_path"].decode("latin-1"))
    if not isinstance(found, tuple):
        return receive
    method, headers = found[0].method, dict(scope["headers"])
    if method.client_streaming or method.server_streaming or _EVENTS in headers.get(b"accept", b""):
        return receive
    try:
        token, timeout_s, kind = token_of(headers), timeout_of(headers), kind_of(method.name)
    except KvraftError:
        return receive
    if not slots.is_full(token, kind, timeout_s):
        return receive
    unread = [await _read_small(receive)]
    if unread[0]["type"] != "http.request" or unread[0].get("more_body"):

        async def replay() -> Message:
            return unread.pop() if unread else await receive()

        return replay
    scope[METHOD], target = method.name, scope["raw_path"] + scope["query_string"]
    refusing = slots.refuse(token, (method.name, target, unread.pop().get("body", b"")), kind, timeout_s)
    response = _response(await refusing)  # the body is freed while the refusal is held back
    # Middleware appends to the headers.
    await send({"type": "http.response.start", "status": 429, "headers": response.raw_headers.copy()})
    await send({"type": "http.response.body", "body": response.body})
    return None


async def _read_small(receive: Receive) -> Message:
    """Returns the first parts of a body as one. A body that arrives after its headers has at least two."""
    event = await receive()
    while event.get("more_body") and len(start := event.get("body", b"")) <= TRIVIAL_BYTES_MAX:
        event = await receive()
        event["body"] = start + event.get("body", b"")
    return event


async def refuse_grpc(send: Send, retry_after_ms: int) -> None:
    """Refuses a unary gRPC call."""
    await send({"type": "http.response.start", "status": 200, "headers": _trailers(retry_after_ms)})
    await send({"type": "http.response.body", "body": b""})


@cache
def _response(retry_after_ms: int) -> Response:
    return problem_response(Overloaded(retry_after_ms))


@cache
def _trailers(retry_after_ms: int) -> list[tuple[bytes, bytes]]:
    return [*HEADERS, *trailers_of(as_node(Overloaded(retry_after_ms)))]
