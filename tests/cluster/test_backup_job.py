"""The script of the Helm chart's backup CronJob, run against real cells."""

from __future__ import annotations

import asyncio
import os
import subprocess
import sys
from pathlib import Path

import pytest

from tests.cluster.cells import Cells
from tests.cluster.harness import run
from tests.deploy.test_chart import needs_helm, rendered_with


@needs_helm
@pytest.mark.nightly
def test_the_job_saves_all_cells_and_prunes_only_its_own_backups(tmp_path: Path) -> None:
    job = rendered_with("cells=2,backups.claimName=saved,backups.keep=2")["CronJob/chat-backup"]
    (container,) = job["spec"]["jobTemplate"]["spec"]["template"]["spec"]["containers"]
    saved, kept = tmp_path / "backups", {"chat-20200102T000000Z.cells", "chat-20190101T000000Z.kvraft"}
    for name in (*kept, "chat-20200101T000000Z.cells"):
        (saved / name).mkdir(parents=True)

    async def story() -> None:
        async with Cells(tmp_path / "cluster", auth=True) as cells, cells.admin() as admin:
            await admin.auth.update_principal("backup", ["backup"])
            (tmp_path / "token").write_text((await admin.auth.create_token("backup")).token)
            await cells.move("ann", 1)
            await cells.settled()
            tls = cells[0].tls
            files = {
                "CA": tls.ca_file,
                "CERT": tls.cert_file,
                "KEY": tls.key_file,
                "TOKEN": tmp_path / "token",
            }
            environment = {f"KVRAFT_{name}_FILE": str(path) for name, path in files.items()} | {
                "KVRAFT_ENDPOINTS": cells.endpoints,
                "PATH": f"{Path(sys.executable).parent}{os.pathsep}{os.defpath}",
            }
            await asyncio.to_thread(
                subprocess.run, container["command"], cwd=saved, env=environment, check=True
            )
        names = {path.name for path in saved.iterdir()}
        (new,) = names - kept
        assert kept < names
        await run("kvctl", "backup", "verify", saved / new)
        assert (saved / new / "cell-1.kvraft").exists()

    asyncio.run(story())
