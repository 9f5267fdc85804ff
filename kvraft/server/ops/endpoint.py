"""The thread and the routes of the metrics, health and debugging endpoint.

    /metrics                    what Prometheus scrapes
    /livez                      whether the node's loop turns: if not, only a restart helps
    /readyz, /startupz          whether clients should be sent here; whether it has started
    /debug/...                  what it does just now, and what it has logged; to callers on the same machine
                                alone

It is there before the node opens its data, and after the node hangs.
"""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Awaitable, Callable, Mapping
from ipaddress import IPv6Address, ip_address
from typing import TypeVar, cast, get_args

from kvraft.api.addresses import listen
from kvraft.metrics import exposition
from kvraft.metrics.http import HttpServer, Request, Response
from kvraft.process.logs import LogLevel, set_log_level
from kvraft.server.ops import debugging, readiness
from kvraft.server.ops.loop_lag import LoopLag
from kvraft.server.ops.metrics import METRICS, NodeSample, Subject

T = TypeVar("T")

HANGS_S = 15.0
"""A loop that is so late is not alive."""
ANSWER_TIMEOUT_S = 5.0
"""The timeout for a response from the node's event loop."""


class OpsEndpoint:
    """Serves from when it is made until it is closed. Made in the node's loop."""

    def __init__(self, address: str) -> None:
        """Raises AddressError."""
        self._subject: Subject | None = None
        self._is_data_open = False
        self._node_loop = asyncio.get_running_loop()
        self._listening = listen(address)
        self.pulse = LoopLag()
        self._loop = asyncio.new_event_loop()
        self._closed = asyncio.Event()
        self._paths: Mapping[str, Callable[[Request], Awaitable[Response]]] = {
            "/metrics": self._metrics,
            "/livez": self._livez,
            "/readyz": self._readyz,
            "/startupz": self._startupz,
            "/debug/stacks": self._stacks,
            "/debug/tasks": self._tasks,
            "/debug/profile": self._profile,
            "/debug/logs": self._logs,
            "/debug/loglevel": self._log_level,
        }
        self._thread = threading.Thread(target=self._run, name="kvraft-ops", daemon=True)
        self._thread.start()

    def show(self, subject: Subject | None) -> None:
        """Lets this node be seen, which has started; None: it ends."""
        self._subject, self._is_data_open = subject, subject is not None

    def note_data_open(self) -> None:
        """Passes the startup probe before `show`, for a step of the start that may outlast that probe. The
        step must let the loop run, because the liveness probe watches it from now on."""
        self._is_data_open = True

    def close(self) -> None:
        """Ends the thread."""
        self.pulse.end()
        self._loop.call_soon_threadsafe(self._closed.set)
        self._thread.join()

    def _run(self) -> None:
        with asyncio.Runner(loop_factory=lambda: self._loop) as runner:
            runner.run(HttpServer(self._answer).serve(self._listening, self._closed))

    async def _answer(self, request: Request) -> Response:
        answer = self._paths.get(request.path)
        if answer is None:
            return Response("".join(f"{path}\n" for path in self._paths), status=404)
        if request.path.startswith("/debug/") and not _is_loopback(request.caller):
            return Response("this path is available only from the node's own host\n", status=403)
        try:
            return await answer(request)
        except TimeoutError:
            return Response("the node's event loop is not responding\n", status=503)

    async def _of_node(self, read: Callable[[], T]) -> T:
        """Reads a value in the node's event loop, so that it is consistent. Raises TimeoutError."""

        async def reading() -> T:
            return read()

        async with asyncio.timeout(ANSWER_TIMEOUT_S):
            return await asyncio.wrap_future(asyncio.run_coroutine_threadsafe(reading(), self._node_loop))

    async def _metrics(self, request: Request) -> Response:
        subject = self._subject
        if subject is None:
            families = []
        else:
            families = await self._of_node(
                lambda: exposition.read(METRICS, NodeSample(subject, subject.node.status()))
            )
        body, content_type = exposition.encode(families, request.accept)
        return Response(body, content_type=content_type)

    async def _livez(self, _: Request) -> Response:
        # Reading its data may keep the loop of a node that starts for longer.
        late_s = self.pulse.late_s if self._is_data_open else 0.0
        return _checked({"loop": late_s < HANGS_S})

    async def _readyz(self, _: Request) -> Response:
        subject = self._subject
        if subject is None:
            return _checked({"started": False})

        checks = await self._of_node(lambda: readiness.checks(subject.node))
        authority = subject.authority
        return _checked({**checks, "auth": authority.is_enabled} if authority.is_required else checks)

    async def _startupz(self, _: Request) -> Response:
        return _checked({"started": self._is_data_open})

    async def _stacks(self, _: Request) -> Response:
        return Response(debugging.stacks())

    async def _tasks(self, _: Request) -> Response:
        return Response(await self._of_node(lambda: debugging.tasks(self._node_loop)))

    async def _logs(self, _: Request) -> Response:
        return Response(debugging.recent_lines())

    async def _log_level(self, request: Request) -> Response:
        level = request.query.get("level", "")
        if request.method != "PUT" or level not in get_args(LogLevel):
            return Response(f"use PUT with ?level={'|'.join(get_args(LogLevel))}\n", status=400)
        set_log_level(cast(LogLevel, level))
        return Response(f"{level} until the next reload or restart\n")

    async def _profile(self, request: Request) -> Response:
        try:
            seconds = float(request.query.get("seconds", "5"))
        except ValueError:
            return Response("seconds must be a number\n", status=400)
        return Response(await debugging.profile(seconds))


def _is_loopback(caller: str) -> bool:
    address = ip_address(caller)
    if isinstance(address, IPv6Address) and address.ipv4_mapped:  # an IPv4 caller of a dual-stack socket
        return address.ipv4_mapped.is_loopback
    return address.is_loopback


def _checked(checks: Mapping[str, bool]) -> Response:
    """Answers each check in a line, as Kubernetes' own components do; 503 if one fails."""
    text = "".join(f"[{'+' if holds else '-'}]{name}\n" for name, holds in checks.items())
    return Response(text, status=200 if all(checks.values()) else 503)
