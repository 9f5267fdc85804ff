"""Listening sockets, socket options and peer names, with grpcio's address conventions."""

from __future__ import annotations

import contextlib
import os
import socket
from typing import Any

LOCAL = "unix:"
"""The prefix of a Unix socket's address, and the peer name of its connections."""
BACKLOG = 4_096
UNSENT_BYTES_MAX = 128 << 10
_TCP_NOTSENT_LOWAT = 25
"""Linux's number. Some builds of Python lack the name."""
_WILDCARDS = ("0.0.0.0", "::")  # noqa: S104 - compared, not bound


def split_address(address: str) -> tuple[str, int]:
    """Returns the host, without brackets, and the port."""
    host, _, port = address.rpartition(":")
    return host.strip("[]"), int(port)


def bind(address: str) -> list[socket.socket]:
    """Listens at `unix:path`, or at each address of a host that can be bound. A wildcard covers IPv4 and
    IPv6. Raises OSError."""
    if address.startswith(LOCAL):
        return [_bind_unix(address.removeprefix(LOCAL))]
    host, port = split_address(address)
    if host in _WILDCARDS:
        if socket.has_dualstack_ipv6():
            return [_bind_tcp(socket.AF_INET6, ("::", port), is_dual=True)]
        return [_bind_tcp(socket.AF_INET, (_WILDCARDS[0], port))]
    bound: list[socket.socket] = []
    failures: list[OSError] = []
    found = socket.getaddrinfo(host, port, type=socket.SOCK_STREAM)
    for family, where in dict.fromkeys((family, where) for family, _, _, _, where in found):
        try:
            bound.append(_bind_tcp(family, (where[0], port, *where[2:])))
            port = bound[-1].getsockname()[1]
        except OSError as error:
            failures.append(error)
    if not bound:
        raise failures[0]
    return bound


def _bind_tcp(family: int, where: Any, *, is_dual: bool = False) -> socket.socket:
    listener = socket.create_server(where, family=family, backlog=BACKLOG, dualstack_ipv6=is_dual)
    listener.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)  # inherited by its connections
    return listener


def _bind_unix(path: str) -> socket.socket:
    listener = socket.socket(socket.AF_UNIX)
    try:
        listener.bind(path)
        listener.listen(BACKLOG)
    except OSError:
        listener.close()
        raise
    return listener


def limit_unsent(connected: socket.socket | None) -> None:
    """Keeps output that TCP cannot send yet out of the kernel. On a slow link, megabytes there would delay
    pings and other calls, and hide the reader's progress from a handler."""
    if connected is not None:
        with contextlib.suppress(OSError):  # not TCP, or already closed
            connected.setsockopt(socket.IPPROTO_TCP, _TCP_NOTSENT_LOWAT, UNSENT_BYTES_MAX)


def remove_socket_file(path: str) -> None:
    """Removes the file of a closed Unix listener, which only some event loops do."""
    if os.path.exists(path):
        os.unlink(path)


def peer_name(address: object) -> str:
    """Returns the name of a connection's remote end, from its socket address."""
    if address is None:
        return "unknown"  # already disconnected; it must not pass for a local caller
    if not isinstance(address, tuple):
        return LOCAL
    host, port = address[0], address[1]
    if ":" not in host or (host.startswith("::ffff:") and "." in host):
        return f"ipv4:{host.removeprefix('::ffff:')}:{port}"
    return f"ipv6:%5B{host}%5D:{port}"
