"""What the spans of clients and nodes share. OpenTelemetry is optional, so nothing of it is imported here.

A *parent* is a span's W3C context in one string: its `traceparent`, followed by a space and its `tracestate`
if it has one. Batches and peer messages carry parents, and a standalone call has the two headers.

Span names and attributes follow the semantic conventions for gRPC, version 1.45.
"""

from __future__ import annotations

from collections.abc import Mapping
from functools import cache

from kvraft.api.operations import rpcs
from kvraft.api.reasons import Reason

PARENTS_MAX = 16
"""The callers of one batch whose traces a node continues."""
STATE_LENGTH_MAX = 512
"""The length of `tracestate` that W3C Trace Context asks to propagate."""


def parent_of(headers: Mapping[str, str]) -> str:
    """Joins the headers. A long `tracestate` loses its last entries."""
    state = headers.get("tracestate", "")
    if len(state) > STATE_LENGTH_MAX:
        state = state[: STATE_LENGTH_MAX + 1].rpartition(",")[0]
    return f"{headers['traceparent']} {state}".strip()


def headers_of(parent: str) -> dict[str, str]:
    """Splits a parent into its headers."""
    trace_parent, _, state = parent.partition(" ")
    return {"traceparent": trace_parent, "tracestate": state} if state else {"traceparent": trace_parent}


@cache
def method_attributes(name: str) -> Mapping[str, str]:
    """Returns the attributes of the RPC with this short name, such as "Put"."""
    path = next((path for path, method in rpcs().items() if method.name == name), "_OTHER")
    return {"rpc.system.name": "grpc", "rpc.method": path.removeprefix("/")}


def span_name(name: str) -> str:
    """Returns the name of the spans of the RPC with this short name."""
    method = method_attributes(name)["rpc.method"]
    return "grpc" if method == "_OTHER" else method


def server_attributes(address: str) -> Mapping[str, str | int]:
    """Returns the attributes of "host:port" or "unix:/PATH"."""
    if address.startswith("unix:/"):
        return {"server.address": address.removeprefix("unix:")}
    host, _, port = address.rpartition(":")
    return {"server.address": host.strip("[]"), "server.port": int(port)}


def status_attributes(outcome: str) -> Mapping[str, str]:
    """Returns the attributes of an outcome: the name of a `Reason`, or else of a gRPC status code."""
    reason = Reason.__members__.get(outcome)
    return {"rpc.status_code": outcome if reason is None else reason.code, "kvraft.reason": outcome}
