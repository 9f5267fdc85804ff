"""A wide-area network between processes on one Linux machine.

Each node listens on a private port and advertises that of a relay. The relay finds the process that has
connected, and delays both directions if the two are at different sites. A process without a site, such as the
test itself, is close to every site.
"""

from __future__ import annotations

import asyncio
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import suppress
from functools import cache
from pathlib import Path

from kvraft.local.ports import free_ports
from tests.cluster.support.harness import Cluster
from tests.support.listener import Listener, abort


class Wan:
    """The relays run in a thread, so that blocking clients can be used."""

    def __init__(self) -> None:
        self.round_trip_s = 0.0
        self._sites: dict[int, str] = {}
        self._lost: set[str] = set()
        self.separated: set[str] = set()
        """Two sites between which all traffic is dropped."""
        self._sockets = _Sockets()
        self._started = threading.Event()
        self._listeners: list[Listener] = []
        self._thread = threading.Thread(target=lambda: asyncio.run(self._run()))

    def __enter__(self) -> Wan:
        self._thread.start()
        self._started.wait()
        return self

    def __exit__(self, *_: object) -> None:
        self._loop.call_soon_threadsafe(self._stop.set)
        self._thread.join()

    def expose(self, cluster: Cluster, node_id: int, site: str) -> None:
        """Puts relays in front of a node that has not started yet."""
        member = cluster.members[node_id]
        addresses = {"client": member.client_address, "peer": member.peer_address}
        for kind, address in addresses.items():
            cluster.own_flags.setdefault(node_id, []).append(f"--{kind}-address={self.relay(address, site)}")

    def relay(self, address: str, site: str) -> str:
        """Listens on an advertised address, and returns the private address to which it relays."""
        host, _, port = address.rpartition(":")
        (private,) = free_ports(1)
        asyncio.run_coroutine_threadsafe(self._listen(host, int(port), private, site), self._loop).result()
        return f"127.0.0.1:{private}"

    def place(self, process_id: int, site: str) -> None:
        """Sets the site from which a process connects, also for its open connections."""
        self._sites[process_id] = site

    def lose(self, site: str) -> None:
        """Drops all traffic between a site and the others, without closing a connection."""
        self._lost.add(site)

    def restore(self, site: str) -> None:
        """Ends a loss. It closes all connections, because the relays cannot retransmit what they dropped."""
        self._lost.remove(site)
        for listener in self._listeners:
            asyncio.run_coroutine_threadsafe(listener.disconnect(), self._loop).result()

    async def _run(self) -> None:
        self._loop, self._stop = asyncio.get_running_loop(), asyncio.Event()
        self._started.set()
        await self._stop.wait()
        for listener in self._listeners:
            await listener.aclose()

    async def _listen(self, host: str, port: int, target_port: int, site: str) -> None:
        async def relay(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            names = self._sockets.names_of(writer.get_extra_info("peername")[1], port)

            @cache
            def ends(placed: tuple[int, ...]) -> set[str]:
                return {site, *(self._sites[each] for each in placed if names & set(_descriptors(each)))}

            from_node, to_node = await asyncio.open_connection("127.0.0.1", target_port)
            try:
                await asyncio.gather(
                    self._forward(reader, to_node, ends), self._forward(from_node, writer, ends)
                )
            finally:
                abort(to_node)

        self._listeners.append(Listener(relay, port, host))

    async def _forward(
        self,
        reader: asyncio.StreamReader,
        writer: asyncio.StreamWriter,
        ends: Callable[[tuple[int, ...]], set[str]],
    ) -> None:
        def write(data: bytes) -> None:
            sites = ends(tuple(self._sites))
            if writer.is_closing() or sites == self.separated or (len(sites) > 1 and sites & self._lost):
                return
            if data:
                writer.write(data)
            else:
                writer.close()

        data, due_s = b"start", 0.0
        while data:
            try:
                data = await reader.read(1 << 16)
            except OSError:
                data = b""
            delay_s = self.round_trip_s / 2 if len(ends(tuple(self._sites))) > 1 else 0
            due_s = max(due_s + 1e-6, self._loop.time() + delay_s)  # equal times have no order
            self._loop.call_at(due_s, write, data)
        await asyncio.sleep(due_s - self._loop.time())


class _Sockets:
    """The machine's TCP sockets. Reading their table is slow on a busy machine. If each connection did so,
    the nodes' handshakes would time out, and their retries would keep the relays from ever catching up."""

    def __init__(self) -> None:
        self._names: dict[tuple[str, str], set[str]] = {}
        self._stale_s = 0.0
        """When the table is too old, because ports are reused."""

    def names_of(self, port: int, remote_port: int) -> set[str]:
        """Returns the name under which the local end of a connection appears in /proc/PID/fd."""
        ends = f":{port:04X}", f":{remote_port:04X}"
        if ends not in self._names or time.monotonic() > self._stale_s:
            tables = [path for name in ("tcp", "tcp6") if (path := Path("/proc/net", name)).exists()]
            self._names = {}
            for row in (row.split() for table in tables for row in table.read_text().splitlines()):
                if row[9] != "0":  # a closed socket has no inode
                    self._names.setdefault((row[1][-5:], row[2][-5:]), set()).add(f"socket:[{row[9]}]")
            self._stale_s = time.monotonic() + 1
        return self._names.get(ends, set())


def _descriptors(process_id: int) -> Iterator[str]:
    for descriptor in Path(f"/proc/{process_id}/fd").glob("*"):
        with suppress(OSError):
            yield str(descriptor.readlink())
