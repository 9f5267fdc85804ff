"""The worker of a job queue, with mTLS and the role that the guide gives it."""

from __future__ import annotations

import asyncio
import subprocess
import sys
from contextlib import suppress
from pathlib import Path

import pytest

from kvraft.client import Access, Grant, Users
from tests.cluster.support.harness import PATIENCE_S, Cluster, tls_flags

JOB = """sh -c 'job=$(cat); echo $job; [ $job = quick ] || exec sleep 600'"""


@pytest.mark.release(covered_by="unit/cli/test_msg_worker.py::test_another_consumer_ends_the_running_command")
def test_a_worker_needs_only_its_queue_and_is_denied_when_it_loses_that(tmp_path: Path) -> None:
    async def story() -> None:
        async with Cluster(tmp_path, nodes=1, auth=True) as cluster, cluster.admin() as admin:
            await admin.auth.update_role("worker", [Grant(Access.WRITE, Users("reports"))])
            await admin.auth.update_principal("worker", ["worker"])
            (token_file := tmp_path / "token").write_text((await admin.auth.create_token("worker")).token)
            await admin.sessions.register_device("reports", "worker")
            for text in ("quick", "slow"):
                await admin.messages.send("app", to="reports", text=text)
            flags = [
                f"--endpoints={cluster.endpoints}",
                f"--token-file={token_file}",
                *tls_flags(cluster.tls),
            ]
            receive = ["msg", "receive", "reports", "worker", "--exec", JOB, f"--timeout={PATIENCE_S}"]
            command = [sys.executable, "-m", "kvctl", *flags, *receive]
            worker = await asyncio.create_subprocess_exec(*command, stdout=subprocess.PIPE)
            try:
                assert [await worker.stdout.readline() for _ in range(2)] == [b"quick\n", b"slow\n"]
                await admin.auth.update_role("worker", [Grant(Access.READ, Users("reports"))])
                assert await asyncio.wait_for(worker.wait(), PATIENCE_S) == 9
            finally:
                with suppress(ProcessLookupError):
                    worker.kill()
            left = await admin.messages.pull("reports", "worker")
            assert [each.message.text for each in left.deliveries] == ["slow"]

    asyncio.run(story())
