"""The gateway's request counters and its table of metrics. `make docs` generates docs/reference/metrics.md
from that table."""

from __future__ import annotations

import asyncio
import socket
import time
from collections import Counter, defaultdict
from collections.abc import Awaitable, Callable, Iterable
from dataclasses import dataclass
from operator import attrgetter

import grpc
from prometheus_client.metrics_core import Metric as Family
from starlette.types import Message, Send

from kvraft.client.errors import Unavailable
from kvraft.gateway.hook.authorizer import Authorizer
from kvraft.gateway.multiplexing.multiplexer import Multiplexer
from kvraft.gateway.open_streams import OpenStreams
from kvraft.gateway.readiness import Readiness
from kvraft.gateway.slots import Slots
from kvraft.metrics import exposition
from kvraft.metrics.histogram import REQUEST_SECONDS, Histogram
from kvraft.metrics.http import HttpServer, Request, Response
from kvraft.metrics.table import Kind, Metric
from kvraft.proxy.backend import Backend
from kvraft.proxy.problems import Problem
from kvraft.tls import expiry

GONE = "CANCELLED"
"""The caller did not wait for a response."""
METHOD = "kvraft.method"
"""The key in a request's ASGI scope that holds the name of its RPC, once that is known."""
_STATUSES = {b"%d" % code.value[0]: code.name for code in grpc.StatusCode}


class Meters:
    """The requests of one gateway."""

    def __init__(self) -> None:
        self.ended: Counter[tuple[str, str]] = Counter()
        """By method and code."""
        self.seconds: defaultdict[str, Histogram] = defaultdict(lambda: Histogram(REQUEST_SECONDS))

    def note(self, method: str, code: str, after_s: float | None) -> None:
        """Counts a finished request. `after_s` is the time until its response began, or None without one."""
        self.ended[method, code] += 1
        if after_s is not None:
            self.seconds[method].note(after_s)


class Told:
    """Sends a response, and records its status and latency."""

    __slots__ = ("_began_s", "_send", "after_s", "code")

    def __init__(self, send: Send) -> None:
        self._send = send
        self._began_s = time.perf_counter()
        self.code = GONE
        """An HTTP status code, or the name of a gRPC status."""
        self.after_s: float | None = None
        """When the response began."""

    async def __call__(self, event: Message) -> None:
        """Sends a part of the response."""
        kind = event["type"]
        if kind != "http.response.body":
            if kind == "http.response.start":
                self.after_s = time.perf_counter() - self._began_s
                if not event.get("trailers"):  # otherwise the status follows in the trailers
                    self.code = str(event["status"])
            for name, value in event["headers"]:
                if name == b"grpc-status":
                    self.code = _STATUSES.get(value, "UNKNOWN")
        await self._send(event)


@dataclass(frozen=True, slots=True)
class GatewaySample:
    """The sources of one scrape."""

    meters: Meters
    streams: OpenStreams
    backend: Backend
    slots: Slots
    links: expiry.Links
    devices: Multiplexer
    hook: Authorizer | None


METRICS: tuple[Metric[GatewaySample], ...] = (
    Metric(
        Kind.COUNTER,
        "kvraft_gateway_requests_total",
        "Completed requests, by RPC method (empty if none matched) and HTTP or gRPC status. "
        "`CANCELLED` means that the client stopped waiting.",
        lambda seen: dict(seen.meters.ended.items()),
        ("method", "code"),
    ),
    Metric(
        Kind.HISTOGRAM,
        "kvraft_gateway_request_seconds",
        "Request latency in seconds, until the start of the response.",
        lambda seen: {(method,): seconds for method, seconds in seen.meters.seconds.items()},
        ("method",),
    ),
    Metric(
        Kind.GAUGE,
        "kvraft_gateway_streams",
        "Open device connections, gRPC streams, event streams, WebSockets and long polls.",
        lambda seen: {(kind,): count for kind, count in seen.streams.counts.items()},
        ("kind",),
    ),
    Metric(
        Kind.GAUGE,
        "kvraft_gateway_detached_devices",
        "Connected devices that no leader has served for at least 3 seconds.",
        lambda seen: seen.devices.detached_devices,
    ),
    Metric(
        Kind.COUNTER,
        "kvraft_gateway_device_timeouts_total",
        "Device connections that were closed because no leader served them in time.",
        lambda seen: seen.devices.timeouts,
    ),
    Metric(
        Kind.GAUGE,
        "kvraft_gateway_unreachable_leaders",
        "Cells in use whose leader the gateway reaches only through a follower.",
        lambda seen: seen.backend.cells.unreachable_leaders,
    ),
    Metric(
        Kind.GAUGE,
        "kvraft_gateway_admission_limit",
        "Number of requests that admission control currently allows in flight.",
        lambda seen: seen.slots.admission.limit,
    ),
    Metric(
        Kind.GAUGE,
        "kvraft_gateway_admission_requests",
        "Requests that are `in_flight`, `queued` for a slot, or `held` before a refusal because they were "
        "retried too early.",
        lambda seen: {
            ("in_flight",): seen.slots.admission.in_flight,
            ("queued",): seen.slots.admission.queued,
            ("held",): len(seen.slots.held),
        },
        ("state",),
    ),
    Metric(
        Kind.COUNTER,
        "kvraft_gateway_admission_refusals_total",
        "Requests and streams that the gateway itself refused with `OVERLOADED`, for lack of slots, "
        "connections or memory.",
        lambda seen: seen.slots.refused,
    ),
    Metric(
        Kind.GAUGE,
        "kvraft_gateway_callers",
        "Distinct tokens that are in use or were used recently.",
        lambda seen: seen.backend.callers,
    ),
    Metric(
        Kind.COUNTER,
        "kvraft_gateway_cache_reads_total",
        "`STALE` and `AT_LEAST` reads of keys under a `--cache` prefix: `hit`, or `miss` if the "
        "read was forwarded to the cluster.",
        lambda seen: {(result,): count for result, count in seen.backend.cached.reads.items()},
        ("result",),
    ),
    Metric(
        Kind.GAUGE,
        "kvraft_gateway_cache_bytes",
        "Approximate memory used by the read cache, in bytes.",
        lambda seen: seen.backend.cached.size_bytes,
    ),
    Metric(
        Kind.COUNTER,
        "kvraft_gateway_hook_decisions_total",
        "Decisions of the authorization hook: `allowed`, `cached`, `refused`, `failed` (also if it "
        "fails open), or `throttled` by a limit of the user.",
        lambda seen: {(result,): count for result, count in seen.hook.results.items()} if seen.hook else {},
        ("result",),
    ),
    Metric(
        Kind.HISTOGRAM,
        "kvraft_gateway_hook_seconds",
        "Latency of the authorization hook in seconds, including failed requests.",
        lambda seen: {(): seen.hook.seconds} if seen.hook else {},
    ),
    Metric(
        Kind.GAUGE,
        "kvraft_gateway_hook_pending",
        "Requests in flight to the authorization hook.",
        lambda seen: seen.hook.pending if seen.hook else 0,
    ),
    *expiry.metrics("kvraft_gateway", attrgetter("links")),
)


async def serve(
    listening: socket.socket, seen: GatewaySample, readiness: Readiness, until: asyncio.Event
) -> None:
    """Serves the metrics and health probes of this process until the event is set."""

    async def is_ready() -> bool:
        try:
            await readiness.check()
        except (Problem, Unavailable):
            return False
        return True

    async def read() -> Iterable[Family]:
        return [*exposition.read(METRICS, seen), *exposition.of_process()]

    await serve_probes(listening, is_ready, read, until)


async def serve_probes(
    listening: socket.socket,
    is_ready: Callable[[], Awaitable[bool]],
    read: Callable[[], Awaitable[Iterable[Family]]],
    until: asyncio.Event,
) -> None:
    """Serves /livez, /readyz and /metrics, also over HTTP/1.0, until the event is set."""

    async def answer(request: Request) -> Response:
        if request.path == "/livez":
            return Response("ok\n")
        if request.path == "/readyz":
            return Response("ok\n") if await is_ready() else Response("not ready\n", status=503)
        if request.path != "/metrics":
            return Response("/metrics\n", status=404)
        body, content_type = exposition.encode_only(await read(), request.accept)
        return Response(body, content_type=content_type)

    await HttpServer(answer).serve(listening, until)
