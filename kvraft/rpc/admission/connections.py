"""Closes one client connection at the socket level, because gRPC for Python has no API for it."""

from __future__ import annotations

import contextlib
import os
import socket
from collections.abc import Iterator

from kvraft.process.descriptors import open_descriptors
from kvraft.transport.listeners import peer_name


def end(peer: str) -> bool:
    """Shuts down the TCP connection whose other end gRPC calls `peer` ("ipv4:127.0.0.1:4711",
    "ipv6:%5B::1%5D:4711"); gRPC then cancels its calls. Returns whether there was one."""
    if not peer.startswith(("ipv4:", "ipv6:")):  # all connections of a Unix socket have one name
        return False
    for descriptor in open_descriptors():
        with contextlib.suppress(OSError), _duplicate(descriptor) as connection:
            if connection.type == socket.SOCK_STREAM and peer_name(connection.getpeername()) == peer:
                connection.shutdown(socket.SHUT_RDWR)
                return True
    return False


@contextlib.contextmanager
def _duplicate(descriptor: int) -> Iterator[socket.socket]:
    """Duplicates a socket's descriptor, because its owner may close it and the number be reused. Raises
    OSError if it is not a socket."""
    number = os.dup(descriptor)
    try:
        connection = socket.socket(fileno=number)
    except OSError:
        os.close(number)
        raise
    with connection:
        yield connection
