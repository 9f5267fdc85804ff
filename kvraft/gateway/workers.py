"""`kvraft gateway --workers N`: a parent process that runs N gateways on one port.

A worker is a new interpreter with the parent's command line, because gRPC does not survive a fork. It
inherits its listening sockets, which the environment names, and exits when its standard input, a socket to
the parent, is closed. Its event loop sends heartbeats on that socket, and the parent kills it if they stop.

On Linux each worker has its own socket with SO_REUSEPORT, among which the kernel spreads connections evenly.
The parent opens all of them first, so the worker that starts first does not get every returning client.
"""

from __future__ import annotations

import asyncio
import base64
import os
import pickle
import signal
import socket
import sys
import threading
from collections.abc import Callable
from contextlib import ExitStack, suppress
from dataclasses import replace
from typing import NamedTuple

import structlog

from kvraft.gateway import worker_metrics
from kvraft.gateway.settings import GatewaySettings
from kvraft.process import exit_codes, reload_socket, signals
from kvraft.process.supervisor import Supervisor
from kvraft.process.tasks import until_set
from kvraft.proxy.policy import Policy, read_policy
from kvraft.proxy.web import STOP_GRACE_S

RESTART_S = 1.0
"""The minimum time between two starts of a worker."""
MISCONFIGURED_RESTART_S = 5.0
HEARTBEAT_S = 1.0
MISSED_MAX, MISSED_AT_START_MAX = 15, 120
"""Heartbeats are counted instead of timed, so a pause of the whole machine kills no worker."""
_STOP_S = 2 * STOP_GRACE_S + 2
"""Streams and then requests each get the grace period."""
_BACKLOG = 1_024
_SOCKETS = "KVRAFT_WORKER_SOCKETS"
_SETTINGS = "KVRAFT_WORKER_SETTINGS"
"""Has the settings and the policy that the parent validated, because their files may have changed since."""

_log = structlog.get_logger(__name__)


class Sockets(NamedTuple):
    """The listening sockets of a gateway process."""

    clients: socket.socket
    metrics: socket.socket | None


def become_worker() -> tuple[GatewaySettings, Policy, Sockets] | None:
    """Ties this process to its parent, and returns what it inherits, or None if it is no worker."""
    descriptors = os.environ.pop(_SOCKETS, "").split()
    if not descriptors:
        return None
    signals.ignore_repeats()  # terminals and systemd signal the workers too
    threading.Thread(target=_exit_with_parent, name="kvraft-parent", daemon=True).start()
    clients, *metrics = (socket.socket(fileno=int(each)) for each in descriptors)
    settings, policy = pickle.loads(base64.b64decode(os.environ.pop(_SETTINGS)))  # noqa: S301 - from the parent
    return settings, policy, Sockets(clients, metrics[0] if metrics else None)


def _exit_with_parent() -> None:
    with suppress(ConnectionError):  # the parent has left heartbeats unread
        os.read(0, 1)
    os._exit(exit_codes.UNEXPECTED)


def send_heartbeats() -> None:
    """Shows the parent, from now on, that this worker's event loop runs."""
    loop, parent = asyncio.get_running_loop(), socket.socket(fileno=os.dup(0))

    def send() -> None:
        with suppress(OSError):
            parent.send(b".", socket.MSG_DONTWAIT)
        loop.call_later(HEARTBEAT_S, send)

    send()


async def _kill_if_hung(
    index: int,
    process: asyncio.subprocess.Process,
    heartbeats: socket.socket,
    on_heartbeat: Callable[[], None],
) -> None:
    left = MISSED_AT_START_MAX
    while left:
        await asyncio.sleep(HEARTBEAT_S)
        left -= 1
        with suppress(OSError):
            if heartbeats.recv(4_096, socket.MSG_DONTWAIT):
                left = MISSED_MAX
                on_heartbeat()
    _log.error("worker does not respond; killing it", worker=index)
    with suppress(ProcessLookupError):
        process.kill()


def supervise(
    settings: GatewaySettings, policy: Policy, sockets: Sockets, reload_problem: Callable[[], str | None]
) -> int:
    """Runs workers until a signal stops them, and returns the exit code. `reload_problem` returns why the
    workers cannot reload, if so. Raises OSError."""
    return asyncio.run(_Parent(settings, policy, sockets, reload_problem).run())


class _Parent:
    def __init__(
        self,
        settings: GatewaySettings,
        policy: Policy,
        sockets: Sockets,
        reload_problem: Callable[[], str | None],
    ) -> None:
        self._policy, self._sockets, self._reload_problem = policy, sockets, reload_problem
        self._settings = replace(settings, sources={}, notices=())
        self._started = [asyncio.Event() for _ in range(settings.workers)]
        self._address = sockets.clients.getsockname()
        self._family = sockets.clients.family
        if sys.platform == "linux":
            sockets.clients.close()  # it has shown that no other gateway has the port, even with SO_REUSEPORT
        self._listening: dict[int, socket.socket] = {}
        self._processes: dict[int, asyncio.subprocess.Process] = {}
        self._metrics_ports: dict[int, int] = {}
        """Like the two above, by the worker's index."""
        self._stopped = asyncio.Event()
        self._exit_code = exit_codes.OK
        self._systemd = Supervisor()

    async def run(self) -> int:
        loop, count = asyncio.get_running_loop(), len(self._started)
        signals.on_stop(lambda: loop.call_soon_threadsafe(self._stopped.set))
        signals.on_reload(lambda: loop.call_soon_threadsafe(self._reload))
        self._listening = {index: self._listen() for index in range(count)}
        async with reload_socket.listening(self._reload), asyncio.TaskGroup() as tasks:
            keepers = [tasks.create_task(self._keep_running(index)) for index in range(count)]
            if self._sockets.metrics is not None:
                tasks.create_task(
                    worker_metrics.serve(self._sockets.metrics, self._metrics_ports, self._stopped)
                )
            reporting = tasks.create_task(self._report_to_systemd())
            await self._stopped.wait()
            reporting.cancel()
            for each in (self._sockets.clients, *self._listening.values()):
                each.close()
            self._signal(signal.SIGTERM)
            await asyncio.wait(keepers, timeout=_STOP_S)
            self._signal(signal.SIGKILL)
        return self._exit_code

    async def _report_to_systemd(self) -> None:
        """The gateway is ready once every worker has started. The watchdog covers only this process."""
        for started in self._started:
            await started.wait()
        with self._systemd.serving(self._settings.watchdog_s):
            await self._stopped.wait()

    def _reload(self) -> str | None:
        """Makes the present and future workers use the files as they are now. Returns the problem, if any."""
        with suppress(ValueError):  # each worker logs it, and keeps its policy too
            self._policy = read_policy(self._settings.policy_file)
        self._signal(signal.SIGHUP)
        return self._reload_problem()

    def _listen(self) -> socket.socket:
        if sys.platform != "linux":  # elsewhere SO_REUSEPORT gives all connections to one socket
            return self._sockets.clients.dup()
        is_dual_stack = self._family is socket.AF_INET6 and socket.has_dualstack_ipv6()
        return socket.create_server(
            self._address,
            family=self._family,
            backlog=_BACKLOG,
            reuse_port=True,
            dualstack_ipv6=is_dual_stack,
        )

    def _signal(self, number: int) -> None:
        for process in self._processes.values():
            with suppress(ProcessLookupError):
                process.send_signal(number)

    async def _keep_running(self, index: int) -> None:
        clock, is_first = asyncio.get_running_loop().time, True
        while not self._stopped.is_set():
            due_s = clock() + RESTART_S
            with ExitStack() as stack:
                code = await self._run_worker(index, stack)
            if code == exit_codes.USAGE and is_first:  # it has printed the reason
                self._exit_code = code
                self._stopped.set()
            if self._stopped.is_set():
                return
            _log.error("worker exited; starting another", worker=index, exit_code=code)
            if code in (exit_codes.USAGE, None):  # the next one may fail too, so let the others take over
                if index in self._listening:
                    self._listening.pop(index).close()
                due_s = clock() + MISCONFIGURED_RESTART_S
            is_first = False
            await until_set(self._stopped, due_s - clock())

    async def _run_worker(self, index: int, stack: ExitStack) -> int | None:
        """Returns its exit code, or None if it could not be started."""
        try:
            ours, theirs = map(stack.enter_context, socket.socketpair())
            process = await self._start(index, theirs)
        except OSError as error:
            _log.error("cannot start a worker", worker=index, error=str(error))
            return None
        self._processes[index] = process
        watching = asyncio.create_task(_kill_if_hung(index, process, ours, self._started[index].set))
        stack.callback(watching.cancel)
        _log.info("worker started", worker=index, pid=process.pid)
        if self._stopped.is_set():
            process.kill()
        try:
            return await process.wait()
        finally:
            del self._processes[index]
            self._metrics_ports.pop(index, None)

    async def _start(self, index: int, stdin: socket.socket) -> asyncio.subprocess.Process:
        if index not in self._listening:
            self._listening[index] = self._listen()
        descriptors = [self._listening[index].fileno()]
        with ExitStack() as stack:
            if self._sockets.metrics is not None:
                metrics = stack.enter_context(socket.create_server((worker_metrics.HOST, 0)))
                self._metrics_ports[index] = metrics.getsockname()[1]
                descriptors.append(metrics.fileno())
            validated = self._settings, replace(self._policy, sources={})
            settings = base64.b64encode(pickle.dumps(validated)).decode()
            return await asyncio.create_subprocess_exec(
                sys.executable,
                *sys.orig_argv[1:],
                stdin=stdin.fileno(),
                env={**os.environ, _SOCKETS: " ".join(map(str, descriptors)), _SETTINGS: settings},
                pass_fds=descriptors,
            )
