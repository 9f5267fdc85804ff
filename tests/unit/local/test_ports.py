from __future__ import annotations

import socket
import subprocess
import sys

import pytest

from kvraft.local.ports import _BLOCK, free_ports


def test_successive_port_allocations_do_not_overlap() -> None:
    first, second = free_ports(6), free_ports(6)
    assert len(first) == len(second) == 6
    assert not set(first) & set(second)


def test_port_in_use_is_skipped() -> None:
    (port,) = free_ports(1)
    with socket.create_server(("127.0.0.1", port)):
        given = {each for _ in range(2 * _BLOCK) for each in free_ports(2)}
    assert port not in given
    assert len(given) > _BLOCK // 2


def test_port_allocation_wraps_around() -> None:
    given = [free_ports(6) for _ in range(_BLOCK // 6 + 1)]
    assert len({port // _BLOCK for ports in given for port in ports}) == 1
    with pytest.raises(OSError, match="no 201 consecutive free ports"):
        free_ports(_BLOCK + 1)


def test_processes_allocate_ports_from_separate_blocks() -> None:
    program = """
import os
from kvraft.local.ports import free_ports
free_ports(1)
child = os.fork()
os.write(1, b"%d " % free_ports(1).start)
if child:
    os.waitpid(child, 0)
"""
    ports = list(free_ports(1))
    ran = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, check=True)
    ports += map(int, ran.stdout.split())
    assert len({port // _BLOCK for port in ports}) == 3
