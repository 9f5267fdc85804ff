"""Follows docs/operating/deploying.md on loopback addresses, then runs the tutorial's chat on the result."""

from __future__ import annotations

import asyncio
import os
import re
import sys
import tempfile
from contextlib import AsyncExitStack
from pathlib import Path

import pytest

from kvraft.local.ports import free_ports
from kvraft.version import __version__
from tests.cluster.support.harness import PATIENCE_S, eventually
from tests.docs.blocks import ROOT, blocks_of
from tests.docs.messenger import NEEDS_CHROMIUM, Browser, expect
from tests.docs.systemd_hosts import Hosts
from tests.docs.test_tutorial import Reader, have_status, say
from tests.support.launcher import relay
from tests.unit.commands.apply.workstation import write_wheel

PAGE = ROOT / "docs" / "operating" / "deploying.md"
COMMANDS_MAX = 7
THREE_MACHINES, ONE_MACHINE = (each.code for each in blocks_of(PAGE) if each.code.startswith("kvraft init"))
(APPLICATION,) = (each.code for each in blocks_of(PAGE) if each.code.startswith("sed"))
(FIRST_MESSAGE,) = (each.code for each in blocks_of(PAGE) if each.code.startswith("python - <<"))
pytestmark = [*NEEDS_CHROMIUM]


class Workstation:
    """An operator's shell."""

    def __init__(self, directory: Path, reader: Reader, stack: AsyncExitStack) -> None:
        self._directory, self._reader = directory, reader
        self._hosts = Hosts(directory / "hosts")
        self._sourced = ""
        stack.callback(self._hosts.kill)
        write_wheel(directory / "dist", __version__, ROOT / "kvraft")

    async def run(self, line: str) -> tuple[int | None, str]:
        """Returns the exit code and the output of a command."""
        if line.startswith(". "):
            self._sourced += f"{line}\n"
        if line.endswith("&"):
            await self._reader.run(line.removesuffix("&"))
            return 0, ""
        path = f"{self._hosts.programs}:{relay.path()}"
        process = await asyncio.create_subprocess_exec(
            *("sh", "-ec", self._sourced + line),
            cwd=self._directory,
            env=os.environ | {"PATH": path},
            stdout=asyncio.subprocess.PIPE,
            stderr=asyncio.subprocess.STDOUT,
        )
        printed, _ = await asyncio.wait_for(process.communicate(), 3 * PATIENCE_S)
        return process.returncode, printed.decode()


def localized(text: str, ports: dict[str, int]) -> str:
    """Replaces the page's addresses with loopback addresses and free ports."""
    text = re.sub(r"10\.0\.0\.(\d)(:7001)?", rf"127.0.0.1\1:{ports['7001']}", text)
    text = text.replace("--gateway chat.example.org", "--systemd --gateway chat.example.org")
    text = text.replace("chat.example.org", "localhost:7007").replace("chat localhost", "chat localhost:7001")
    return re.sub(r"\b(7001|7007|8000)\b", lambda port: str(ports[port[0]]), text)


async def deploy(workstation: Workstation, block: str) -> None:
    init, *others = block.splitlines()
    code, printed = await workstation.run(f"{init} --metrics-port {free_ports(4)[0]}")
    assert code == 0, printed
    assert "".join(f"  {each}\n" for each in others) in printed
    for line in (*others, ". chat/admin/env", "kvctl health"):
        code, printed = await workstation.run(line)
        assert code == 0, f"{line}\n{printed}"


async def chat(reader: Reader, browser: Browser, workstation: Workstation, *, is_local: bool) -> None:
    def block(marker: str) -> str:
        return next(each for each in reader.blocks if marker in each)

    async def succeeds(line: str, output: str = "") -> bool:
        code, printed = await workstation.run(line)
        return code == 0 and output in printed

    gateway = localized("http://localhost:7007" if is_local else "https://chat.example.org", reader.ports)
    curl = f"curl -s --noproxy localhost --cacert chat/gateway/ca.pem {gateway}"
    await eventually(lambda: succeeds(f"{curl}/readyz --fail"), "the gateway is ready")
    assert await succeeds(f"{curl}/v1/users/ann/devices", "CREDENTIALS_MISSING")
    reader.save("server.py", block("ThreadingHTTPServer"))
    reader.save("public/index.html", block("<!doctype html>"))
    reader.save("public/app.js", block("await connect("))
    *sed, serve = (each for each in APPLICATION.splitlines() if not (is_local and ":700" in each))
    assert await succeeds(localized("\n".join(sed), reader.ports))
    await reader.run(serve, port="8000")
    ann, bob = await reader.log_in(browser, "ann", "apple"), await reader.log_in(browser, "bob", "banana")
    await have_status("online", ann, bob)
    await say(ann, "Hello")
    await expect(bob.locator("li")).to_have_text(["ann: Hello (sent)"])
    # No device has a token, so the worker sends nothing.
    (port,) = free_ports(1)
    code, printed = await workstation.run(f"kvraft init chat --add push 127.0.0.1 --metrics-port {port}")
    assert code == 0, printed
    assert await succeeds(printed.splitlines()[-1].strip())
    ready = f"curl -s --noproxy 127.0.0.1 --fail http://127.0.0.1:{port}/readyz"
    await eventually(lambda: succeeds(ready), "the push worker leases with its own token")
    assert browser.faults == []
    if not is_local:
        assert await succeeds(localized(FIRST_MESSAGE, reader.ports), "ann: Hello, Bob")


def test_few_commands_lead_to_a_first_message() -> None:
    codes = [each.code for each in blocks_of(PAGE)]
    before = "".join(codes[: codes.index(FIRST_MESSAGE)])
    assert not re.search(r"[;|&]", before)
    assert len([*before.splitlines(), FIRST_MESSAGE]) <= COMMANDS_MAX


@pytest.mark.sampled
@pytest.mark.skipif(sys.platform != "linux", reason="only Linux has all of 127.0.0.0/8")
@pytest.mark.parametrize("block", [THREE_MACHINES, ONE_MACHINE], ids=["three machines", "one machine"])
@pytest.mark.needs("curl")
def test_deployment_guide_leads_to_a_working_chat(block: str) -> None:
    async def story() -> None:
        async with AsyncExitStack() as stack:
            # `tmp_path` is too long for the paths of the nodes' sockets.
            directory = Path(stack.enter_context(tempfile.TemporaryDirectory()))
            reader = Reader(directory, stack)
            workstation = Workstation(directory, reader, stack)
            await deploy(workstation, localized(block, reader.ports))
            await chat(reader, await Browser.launch(stack), workstation, is_local=block == ONE_MACHINE)

    asyncio.run(story())
