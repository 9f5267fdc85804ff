"""At one node's admin socket, without a certificate or token, kvctl reports on the whole cluster."""

from __future__ import annotations

import asyncio
import re
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.cluster.support.cells import Cells
from tests.cluster.support.harness import Cluster, eventually, run
from tests.support.fakes.kv_server import dead_endpoint
from tests.unit.cli.served import run_at


@pytest.fixture
def sockets() -> Iterator[str]:
    """A directory whose path is short enough for a socket."""
    with tempfile.TemporaryDirectory() as directory:
        yield directory


def test_reports_at_the_admin_socket_cover_all_members(tmp_path: Path, sockets: str) -> None:
    socket = f"{sockets}/0"

    def in_pod(line: str):
        return asyncio.to_thread(run_at, f"unix:{socket}", *line.split())

    async def story() -> None:
        cluster = Cluster(tmp_path, auth=True)
        cluster.own_flags[1] = [f"--local-socket={socket}"]
        async with cluster:
            assert (await in_pod("member lead 2 --timeout=30")).exit_code == 0
            assert (await in_pod("alarm list")).stderr == "no active alarms\n"
            added = await in_pod(f"member add {dead_endpoint()} {dead_endpoint()} --timeout=30")
            assert added.exit_code == 0
            assert (await run("kvctl", f"--endpoints=unix:{socket}", "log", "verify")).startswith(
                "members 1, 2, 3: entries"
            ), "a member that has not started has no log"
            assert (await in_pod("member remove 4 --timeout=30")).exit_code == 0
            assert len((await in_pod("top --once --interval=0.1")).stdout.splitlines()) == 1 + 3
            await in_pod("device add eve phone")
            erased = await in_pod("user erase eve --yes --now")
            assert "3 of 3 nodes are clean" in erased.stderr, erased.output
            await cluster.kill(3)
            assert (await in_pod(f"user erasure {erased.stdout.split()[-1]}")).exit_code == 1
            down = cluster.members[3].client_address
            checked, listed = await in_pod("status --check"), await in_pod("alarm list")
            assert (checked.exit_code, f"{down}: unreachable" in checked.stderr) == (3, True)
            assert (down in listed.stderr, "no active alarms" in listed.stderr) == (True, False)

            async def shows_the_leaders_alarm() -> bool:
                return "member-down" in (await in_pod("alarm list")).stdout

            await eventually(shows_the_leaders_alarm, "the follower's pod shows the alarm")

    asyncio.run(story())


def test_a_dead_member_fails_the_checks_at_a_follower(tmp_path: Path) -> None:
    async def story() -> None:
        async with Cluster(tmp_path) as cluster:

            def at_follower(line: str):
                return asyncio.to_thread(run_at, cluster.members[1].client_address, *line.split())

            assert (await at_follower("member lead 2 --timeout=30")).exit_code == 0
            await at_follower("device add eve phone")
            await cluster.kill(3)
            assert (await at_follower("status --check")).exit_code == 3
            erased = await at_follower("user erase eve --yes --now")
            assert erased.exit_code == 1
            assert "2 of 3 nodes are clean" in erased.stderr
            assert f"{cluster.members[3].client_address}: unreachable" in erased.stderr

    asyncio.run(story())


def test_reports_at_the_admin_socket_cover_all_cells(tmp_path: Path, sockets: str) -> None:
    async def kvctl(*words: str) -> str:
        return await run("kvctl", f"--endpoints=unix:{sockets}/0", "--timeout=30", *words)

    async def shows_the_alarm() -> bool:
        return bool(re.search(r"no-space .* \(cell 1\)", await kvctl("alarm", "list")))

    async def story() -> None:
        cells = Cells(tmp_path, nodes=2, auth=True)
        cells[0].own_flags[1] = [f"--local-socket={sockets}/0"]
        async with cells:
            rows = [row.split()[:2] for row in (await kvctl("top", "--once", "--interval=0.1")).splitlines()]
            assert sorted(rows[1:]) == [["0", "1"], ["0", "2"], ["1", "1"], ["1", "2"]]
            assert re.findall(r"cell (\d):\nmembers 1, 2", await kvctl("log", "verify")) == ["0", "1"]
            await cells[1].kill(2)
            cells[1].own_flags[2] = ["--disk-reserve-bytes=1000TiB"]
            cells[1].start(2)
            await eventually(shows_the_alarm, "the other cell's alarm is listed")
            assert "no-space on member 2" in await kvctl("status")
            await cells[0].kill(2)
            line = [sys.executable, "-m", "kvctl", f"--endpoints=unix:{sockets}/0", "log", "verify"]
            partial = await asyncio.to_thread(subprocess.run, line, capture_output=True, text=True)
            assert (partial.returncode, "cell 1:\nmembers 1, 2" in partial.stdout) == (3, True)
            assert "cell 0: fewer than two nodes" in partial.stderr

    asyncio.run(story())
