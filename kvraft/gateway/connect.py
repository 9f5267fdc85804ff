"""Connect (connectrpc.com), which clients speak that are generated for browsers.

A unary call is a POST of its message, as JSON or binary, over any HTTP version. Errors are returned as JSON.
"""

from __future__ import annotations

import base64
import json

from google.protobuf.message import Message
from google.rpc import status_pb2
from starlette.responses import Response

from kvraft.gateway.calls import GatewayCall
from kvraft.gateway.reading import read_request
from kvraft.gateway.transcoding import JSON, json_of
from kvraft.gateway.unary import Unary
from kvraft.proxy.parsing import decode
from kvraft.proxy.problems import HTTP_STATUSES, as_node, problem_of
from kvraft.wire.status import to_status

MEDIA_TYPES = (JSON, "application/proto")


async def answer(call: GatewayCall, rpc: Unary, media_type: str) -> Response:
    """Answers a call."""

    def parse(body: bytes) -> Message:
        if media_type == JSON:
            return read_request(body or b"{}", rpc.request())
        return decode(rpc.request, body)

    request = await call.admit(await call.read_http(), parse, is_json=media_type == JSON)
    response = await call.invoke(request)
    told = json_of(response) if media_type == JSON else response.SerializeToString()
    return Response(told, headers={"Cache-Control": "no-store"}, media_type=media_type)


def error_response(failure: Exception) -> Response:
    """Returns an error with the details that gRPC would have."""
    problem = problem_of(failure)
    error = as_node(problem)
    metadata = dict(to_status(error).trailing_metadata or ())
    status = status_pb2.Status.FromString(metadata["grpc-status-details-bin"])
    details = [
        {"type": each.TypeName(), "value": base64.b64encode(each.value).decode().rstrip("=")}
        for each in status.details
    ]
    code = error.reason.code
    body = {"code": code.lower(), "message": str(error), "details": details}
    # Clients take the code from the body. Proxies would retry an oversized request after a 429.
    http_status = 413 if problem.status == 413 else HTTP_STATUSES.get(code, 500)
    return Response(json.dumps(body), http_status, problem.headers, JSON)
