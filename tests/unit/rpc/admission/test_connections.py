"""A server's connection is ended by the address of its other end, and nothing else is touched."""

from __future__ import annotations

import os
import socket
from pathlib import Path

from kvraft.rpc.admission import connections


def test_ending_a_connection_spares_others_and_leaks_no_descriptor(tmp_path: Path) -> None:
    with (
        socket.create_server(("127.0.0.1", 0)) as server,
        socket.create_connection(server.getsockname()) as client,
        socket.create_connection(server.getsockname()) as other,
        server.accept()[0] as accepted,
        server.accept()[0] as accepted_too,
        (tmp_path / "a file").open("w"),
    ):
        before = os.listdir("/proc/self/fd")
        host, port = client.getsockname()
        assert connections.end(f"ipv4:{host}:{port}")
        assert not connections.end("ipv4:127.0.0.1:1")
        assert not connections.end("unix:")
        assert len(os.listdir("/proc/self/fd")) == len(before)
        assert accepted.recv(1) == client.recv(1) == b""
        other.sendall(b"x")
        assert accepted_too.recv(1) == b"x"
