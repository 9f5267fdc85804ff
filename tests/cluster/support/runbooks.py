"""An operator who does what docs/operating/recovery.md says, word by word, on the machine of a node."""

from __future__ import annotations

import asyncio
import signal
from collections.abc import Mapping

from kvraft.process import exit_codes
from kvraft.restore.terminal import WORDS
from tests.cluster.support.harness import PATIENCE_S, Cluster
from tests.docs.blocks import blocks_in_manual
from tests.docs.running import commands_of, looks_like, without_ssh
from tests.support.launcher import relay


async def follow(
    cluster: Cluster, node_id: int, runbook: str, shown: Mapping[str, str], *, patience_s: float = PATIENCE_S
) -> None:
    """Types the commands of the block that has `runbook` in it, and compares what they print. `shown` says
    what stands for the names and addresses of the page."""
    pages = blocks_in_manual("operating/recovery.md")
    (code,) = (block.code for block in pages if block.language == "console" and runbook in block.code)
    for name, meant in {"/var/lib/kvraft": str(cluster.data_directory(node_id)), **shown}.items():
        code = code.replace(name, meant)
    for command, output in commands_of(code):
        match without_ssh(command):
            case "systemctl stop kvraft":
                cluster.signal(node_id, signal.SIGTERM)
                assert await cluster.ended(node_id) == exit_codes.OK
            case "systemctl start kvraft":
                cluster.start(node_id)
            case _:
                printed = await asyncio.wait_for(_typed(command, cluster.endpoints), patience_s)
                assert looks_like(output, printed), f"{command}: it prints\n{printed}"


async def _typed(command: str, endpoints: str) -> str:
    """What a command prints, which has to succeed."""
    process = await asyncio.create_subprocess_exec(
        *("bash", "-euc", without_ssh(command)),
        env={
            "PATH": relay.path(),
            "LANG": "C.UTF-8",
            "KVRAFT_ENDPOINTS": endpoints,
        },
        stdin=asyncio.subprocess.PIPE,
        stdout=asyncio.subprocess.PIPE,
        stderr=asyncio.subprocess.STDOUT,
    )
    printed, _ = await process.communicate(f"{WORDS}\n".encode())
    assert process.returncode == 0, f"{command}: exit {process.returncode}\n{printed.decode()}"
    return printed.decode()
