"""Under gevent and eventlet, a call either works or fails at once."""

from __future__ import annotations

import subprocess
import sys

import pytest

from tests.support.fakes.kv_server import FakeServer

pytestmark = pytest.mark.acceptance  # both libraries are in the `tools` extra

PROGRAM = """
import asyncio, sys
from kvraft.client import Client, SyncClient

def blocking(client):
    try:
        client.kv.get(b"key")
        print("works")
    except RuntimeError as error:
        print(error)

async def asynchronous():
    async with Client(sys.argv[1], timeout_s=30) as client:
        try:
            await client.kv.get(b"key")
            print("works")
        except RuntimeError as error:
            print(error)

def new():
    return SyncClient(sys.argv[1], timeout_s=30)

{patch}
with new() as client:
    blocking(client)
asyncio.run(asynchronous())
"""
GEVENT, EVENTLET = "from gevent import monkey; monkey.", "import eventlet; eventlet."
WORKS, FAILS = "works", "gunicorn -k gthread"


@pytest.mark.parametrize(
    ("patch", "expected"),
    [
        (f"{GEVENT}patch_all()", [FAILS, FAILS]),
        (f"{GEVENT}patch_all(thread=False)", [FAILS, WORKS]),
        (f"{GEVENT}patch_socket(); monkey.patch_thread(threading=False)", [WORKS, WORKS]),
        (f"blocking(early := new()); {GEVENT}patch_all(); blocking(early)", [WORKS, WORKS, FAILS, WORKS]),
        (f"{EVENTLET}monkey_patch()", [FAILS, FAILS]),
        (f"{EVENTLET}monkey_patch(thread=False)", [WORKS, WORKS]),
    ],
)
def test_only_calls_that_would_hang_fail(server: FakeServer, patch: str, expected: list[str]) -> None:
    command = [sys.executable, "-c", PROGRAM.format(patch=patch), server.endpoint]
    ran = subprocess.run(command, capture_output=True, text=True, timeout=60, check=False)
    assert ran.returncode == 0, ran.stderr
    assert [FAILS if FAILS in line else line for line in ran.stdout.splitlines()] == expected
