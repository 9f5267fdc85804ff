"""`kvctl msg import` in a sharded cluster."""

from __future__ import annotations

import asyncio
import json
import subprocess
import sys
from pathlib import Path

from tests.cluster.support.cells import Cells


def test_an_import_does_not_confirm_the_queues_of_another_cell(tmp_path: Path) -> None:
    async def scenario() -> None:
        async with Cells(tmp_path) as cells, cells.client() as client:

            async def kvctl(*words: str) -> tuple[str, str]:
                command = [sys.executable, "-m", "kvctl", f"--endpoints={cells[0].endpoints}", *words]
                result = await asyncio.to_thread(subprocess.run, command, capture_output=True, text=True)
                assert result.returncode == 0, result.stderr
                return result.stdout, result.stderr

            await cells.spread()
            ann, team = await cells.user_in(0, "ann"), await cells.user_in(0, "team")
            ben = await cells.user_in(1, "ben")
            for user in (ann, ben):
                await client.sessions.register_device(user, "phone")
            await client.groups.create(team, ann, member_ids=[ben])
            await kvctl("quota", "set", "--queue-share=1")
            await cells.settled()
            lines = [{"id": f"m{each}", "from": ann, "group": team, "text": "hello"} for each in range(400)]
            file = tmp_path / "lines.jsonl"
            file.write_text("".join(json.dumps({**each, "from_device": "phone"}) + "\n" for each in lines))

            counts, notes = await kvctl("-o", "json", "msg", "import", str(file))
            await cells.settled()
            queue, _ = await kvctl("-o", "json", "msg", "queues", ben)
            assert json.loads(queue)["dropped"] > 0
            assert json.loads(counts)["unconfirmed"] == 400
            assert "may have missed a full queue" in notes

    asyncio.run(scenario())
