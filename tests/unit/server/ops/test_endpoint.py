"""The thread that answers while the node cannot."""

from __future__ import annotations

import asyncio
import urllib.error
import urllib.request
from contextlib import closing
from typing import Any, cast

import pytest

from kvraft.local.ports import free_ports
from kvraft.server.ops import endpoint
from kvraft.server.ops.endpoint import OpsEndpoint


def ask(port: int, path: str, method: str = "GET") -> tuple[int, str]:
    """Returns status and text. Blocks the loop that calls it."""
    request = urllib.request.Request(f"http://127.0.0.1:{port}{path}", method=method)
    try:
        with urllib.request.urlopen(request, timeout=30) as answer:
            return answer.status, answer.read().decode()
    except urllib.error.HTTPError as error:
        with error:
            return error.code, error.read().decode()


def test_hung_event_loop_fails_the_liveness_probe(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(endpoint, "HANGS_S", 0.01)
    monkeypatch.setattr(endpoint, "ANSWER_TIMEOUT_S", 0.2)
    (port,) = free_ports(1)

    async def node() -> None:
        ops = OpsEndpoint(f"127.0.0.1:{port}")
        try:
            assert ask(port, "/livez") == (200, "[+]loop\n"), "a start may keep the loop for long"
            assert ask(port, "/startupz") == (503, "[-]started\n")
            assert ask(port, "/readyz")[0] == 503
            assert "process_cpu_seconds_total" in ask(port, "/metrics")[1]
            assert ask(port, "/debug/loglevel?level=info")[0] == 400
            assert ask(port, "/debug/loglevel?level=loud", "PUT")[0] == 400
            assert ask(port, "/debug/loglevel?level=info", "PUT")[1].startswith("info until")
            ops.show(cast(Any, "a node"))
            assert ask(port, "/metrics") == (503, "the node's event loop is not responding\n")
            assert ask(port, "/livez") == (503, "[-]loop\n")
            assert "test_endpoint.py" in ask(port, "/debug/stacks")[1]
            async with asyncio.timeout(30):
                while (await asyncio.to_thread(ask, port, "/livez"))[0] != 200:
                    pass
        finally:
            ops.close()

    asyncio.run(node())


@pytest.mark.parametrize("has_ipv6", [True, False])
def test_the_ipv6_wildcard_serves_ipv4(monkeypatch: pytest.MonkeyPatch, has_ipv6: bool) -> None:
    if not has_ipv6:
        monkeypatch.setattr("socket.has_dualstack_ipv6", lambda: False)
    (port,) = free_ports(1)

    async def node() -> None:
        with closing(OpsEndpoint(f"[::]:{port}")):
            assert ask(port, "/livez")[0] == 200
            assert ask(port, "/debug/stacks")[0] == 200

    asyncio.run(node())
