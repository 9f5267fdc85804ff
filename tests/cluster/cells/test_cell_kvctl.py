"""kvctl on a secured, sharded cluster, with few permissions or wrong input."""

from __future__ import annotations

import asyncio
import tarfile
from pathlib import Path

from kvraft.client import Grant
from tests.cluster.support.cell_admin import kvctl
from tests.cluster.support.cells import Cells
from tests.cluster.support.fronts import front
from tests.cluster.support.harness import eventually, tls_flags
from tests.unit.cli.served import run_at


async def run_as(cells: Cells, grant: str, *words: str, cell_id: int = 0):
    """Runs kvctl with a token that has one permission."""
    name = grant.replace(":", "-")
    async with cells.admin() as admin:
        await admin.auth.update_role(name, [Grant.parse(grant)])
        await admin.auth.update_principal(name, [name])
        (file := cells.directory / name).write_text((await admin.auth.create_token(name)).token)
    file.chmod(0o600)
    flags = *tls_flags(cells[0].tls), f"--token-file={file}"
    return await asyncio.to_thread(run_at, cells[cell_id].endpoints, *words, *flags)


def test_commands_explain_a_missing_permission_or_a_wrong_address(tmp_path: Path) -> None:
    async def story() -> None:
        async with Cells(tmp_path, auth=True) as cells, cells.client() as client:
            for cell_id in (0, 1):
                health = await run_as(cells, "read:cluster", "health", cell_id=cell_id)
                assert (health.exit_code, health.stderr) == (0, "")
            await client.sessions.register_device("eve", "phone")
            erased = await run_as(cells, "admin:users:", "user", "erase", "eve", "--yes", "--wait")
            assert "was erased, but --wait needs the permission admin:cluster" in erased.stderr
            before = await cells.shard_map()
            assert "is not host:port" in await kvctl(cells, "cell", "add", "2", "nonsense", exit_code=2)
            misdirected = await run_as(
                cells, "admin:cluster", "cell", "add", "2", cells[1].endpoints, "--timeout=2"
            )
            assert misdirected.exit_code != 0
            assert "peer ports" in misdirected.stderr
            assert await cells.shard_map() == before

    asyncio.run(story())


def test_health_fails_in_a_cell_without_a_quorum(tmp_path: Path) -> None:
    async def story() -> None:
        async with Cells(tmp_path, cells=1) as cells:
            cell = await cells.start(1, nodes=3)
            await cells.add(1)
            await cell.kill(*await cell.followers())

            async def is_unavailable() -> bool:
                result = await asyncio.to_thread(run_at, cell.endpoints, "health", "--timeout=2")
                return result.exit_code == 3 and "no endpoint has a leader" in result.stderr

            await eventually(is_unavailable, "kvctl health reports the missing leader")

    asyncio.run(story())


def test_reports_cover_a_dead_cell_and_one_with_a_wrong_clock(tmp_path: Path) -> None:
    async def story() -> None:
        async with Cells(tmp_path) as cells:

            async def reports(*commands: str) -> list[tuple[int, bool, bool]]:
                results = [
                    await asyncio.to_thread(run_at, cells.endpoints, *each.split()) for each in commands
                ]
                texts = "cell 1 is unavailable", "the time of cell 1 is"
                return [(each.exit_code, *(text in each.output for text in texts)) for each in results]

            commands = "health --cluster", "status --check", "alarm list"
            assert await reports(*commands) == [(0, False, False)] * 3
            await asyncio.to_thread(run_at, cells.endpoints, "diagnose", str(tmp_path / "bundle.tar.gz"))
            with tarfile.open(tmp_path / "bundle.tar.gz") as bundle:
                assert bundle.extractfile("kvraft/health.txt").read().count(b"healthy") == len(cells.clusters)
            await cells[1].kill(1)
            assert await reports(*commands) == [(3, True, False)] * 3
            advice = (await asyncio.to_thread(run_at, cells.endpoints, "status", "--check")).stderr
            assert f"start a majority of its nodes ({cells[1].endpoints})" in advice
            assert "nothing was applied" not in advice
            both = f"--endpoints={cells[0].endpoints},{cells[1].endpoints}"
            assert (
                await reports(f"health --cell=0 {both}", f"status --check --cell=0 {both}")
                == [(0, False, False)] * 2
            )
            with front(cells.endpoints, command="console") as console:
                overview = console.ask("GET", "/").body
                assert b"cell 1 is unavailable" in overview
                assert b'<a href="/cells">%d cells</a>' % len(cells.clusters) in overview
            cells[1].programs[1] = ["wrong_clock.py", "60"]
            cells[1].start(1)
            await cells.settled()
            assert await reports(*commands) == [(0, False, True), (3, False, True), (0, False, True)]
            await cells[0].kill(1)
            assert (
                await reports(f"health --cell=1 {both}", f"status --check --cell=1 {both}")
                == [(0, False, False)] * 2
            )

    asyncio.run(story())
