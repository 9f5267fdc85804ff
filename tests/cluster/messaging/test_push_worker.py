"""The worker of `examples/push` on a secured cluster, with a mock webhook, and the metrics of the feed."""

from __future__ import annotations

import asyncio
import json
import os
import subprocess
import sys
import threading
import urllib.request
from collections import defaultdict
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from datetime import UTC, datetime
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

import pytest
from prometheus_client.parser import text_string_to_metric_families

from kvraft.client import Client, Grant, PermissionDenied
from kvraft.local.ports import free_ports
from tests.cluster.support.harness import PATIENCE_S, Cluster, eventually

WORKER = Path(__file__).parents[3] / "examples" / "push" / "worker.py"
USERS = [f"user{number}" for number in range(20)]
STATUSES = {"gone": [410], "unknown": [404], "flaky": [503, 302, 204]}
"""By push token, the status of each request. Other tokens get 200."""


class Webhook(ThreadingHTTPServer):
    """Records the requests to each path. Those to /stuck get no response."""

    request_queue_size = 64

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), Handler)
        self.requests: dict[str, list[dict[str, Any]]] = defaultdict(list)
        self.statuses = {token: iter(statuses) for token, statuses in STATUSES.items()}
        self.is_closing = threading.Event()

    def notified(self) -> list[dict[str, Any]]:
        return [*self.requests["/a"], *self.requests["/b"]]


class Handler(BaseHTTPRequestHandler):
    server: Webhook

    def do_POST(self) -> None:
        entry = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        self.server.requests[self.path].append(entry)
        if self.path == "/stuck":
            self.server.is_closing.wait()
            return
        with suppress(ConnectionError):
            self.send_response(next(self.server.statuses.get(entry["token"], iter(())), 200))
            self.end_headers()

    def log_message(self, *_: object) -> None:
        pass


@pytest.fixture
def webhook() -> Iterator[Webhook]:
    with Webhook() as server:
        thread = threading.Thread(target=server.serve_forever, args=(0.05,))
        thread.start()
        yield server
        server.is_closing.set()
        server.shutdown()
        thread.join()


@contextmanager
def worker(cluster: Cluster, token_file: Path, url: str, *flags: str) -> Iterator[subprocess.Popen[str]]:
    files = {name: getattr(cluster.tls, f"{name}_file") for name in ("ca", "cert", "key")}
    environment = {
        **os.environ,
        **{
            f"KVRAFT_{name.upper()}_FILE": str(file) for name, file in (files | {"token": token_file}).items()
        },
        "KVRAFT_ENDPOINTS": cluster.endpoints,
        "no_proxy": "127.0.0.1",
    }
    command = [sys.executable, str(WORKER), url, *flags]
    with subprocess.Popen(command, env=environment, stderr=subprocess.PIPE, text=True) as process:
        try:
            yield process
        finally:
            process.kill()
            assert process.stderr is not None
            print(url, process.stderr.read())


def feed_metrics(address: str) -> dict[str, float]:
    with urllib.request.urlopen(f"http://{address}/metrics", timeout=PATIENCE_S) as response:
        families = text_string_to_metric_families(response.read().decode())
    return {sample.name: sample.value for family in families for sample in family.samples}


async def drained(client: Client, users: list[str]) -> None:
    async def is_empty() -> bool:
        lists = await asyncio.gather(*map(client.push.tokens, users))
        return not any(token.pending for each in lists for token in each.tokens)

    await eventually(is_empty, "the feed is empty")


async def worker_token(cluster: Cluster, file: Path) -> Path:
    """Creates a token that can serve the feed and nothing else."""
    async with cluster.admin() as root:
        await root.auth.update_role("push-worker", [Grant.parse("write:push-feed")])
        await root.auth.update_principal("pusher", ["push-worker"])
        await asyncio.to_thread(file.write_text, (await root.auth.create_token("pusher")).token)
    async with Client(cluster.endpoints, tls=cluster.tls, token=file, timeout_s=PATIENCE_S) as pusher:
        with pytest.raises(PermissionDenied):
            await pusher.messages.pull(USERS[0], "phone")
    return file


def test_workers_notify_every_device_through_crashes(tmp_path: Path, webhook: Webhook) -> None:
    url, users = f"http://127.0.0.1:{webhook.server_port}", [*USERS, *STATUSES]
    cluster = Cluster(tmp_path / "cluster", auth=True)
    ops = dict(zip(cluster.node_ids, (f"127.0.0.1:{port}" for port in free_ports(3)), strict=True))
    cluster.own_flags = {node_id: [f"--ops-address={address}"] for node_id, address in ops.items()}

    async def holds_leases() -> bool:
        return len(webhook.requests["/stuck"]) >= 5

    async def story(client: Client, workers: ExitStack) -> None:
        token = await worker_token(cluster, tmp_path / "pusher.token")
        await asyncio.gather(*(client.sessions.register_device(user, "phone") for user in users))
        await asyncio.gather(*(client.push.set_token(user, "phone", user, provider="test") for user in users))
        revisions = {}
        for user in users:
            sent = await client.messages.send(
                "ann", to=user, text="secret", message_id="first", keep_history=True
            )
            revisions[user] = sent.header.revision
        leader = await cluster.leader()
        waiting = await asyncio.to_thread(feed_metrics, ops[leader])
        assert waiting["kvraft_push_ready_entries"] == len(users)
        assert waiting["kvraft_push_oldest_ready_seconds"] > 0
        assert waiting["kvraft_timers_overdue_seconds"] == 0

        end_user = tmp_path / "ann.token"
        end_user.write_text(cluster.user_token("ann"))
        denied = workers.enter_context(worker(cluster, end_user, f"{url}/denied"))
        with worker(cluster, token, f"{url}/stuck", "--concurrency=5", "--lease=4"):
            await eventually(holds_leases, "a worker holds leases")  # it then gets SIGKILL
        competing = [
            workers.enter_context(worker(cluster, token, f"{url}/{n}", "--concurrency=2")) for n in "ab"
        ]
        await drained(client, users)
        attempts = defaultdict(list)
        for entry in webhook.notified():
            attempts[entry["user_id"]].append(entry["attempt"])
            alert = {"sender_id": "ann", "group_id": "", "content_type": "text", "message_id": "first"}
            assert entry["alert"] == alert | {"revision": revisions[entry["user_id"]], "unlisted": False}
            assert entry["unread_count"] == 1
        assert {user: len(each) for user, each in attempts.items()} == dict.fromkeys(users, 1) | {"flaky": 3}
        assert all(attempts[entry["user_id"]][0] > 1 for entry in webhook.requests["/stuck"])
        assert [(await client.push.tokens(user)).tokens for user in ("gone", "unknown")] == [(), ()]
        assert await asyncio.to_thread(denied.wait, PATIENCE_S) == 1
        assert "/denied" not in webhook.requests
        idle = await asyncio.to_thread(feed_metrics, ops[await cluster.leader()])
        assert idle["kvraft_push_ready_entries"] == idle["kvraft_push_oldest_ready_seconds"] == 0

        webhook.requests.clear()
        await cluster.kill(await cluster.leader())
        async with Client(
            cluster.endpoints, tls=cluster.tls, token=cluster.user_token(USERS[0]), timeout_s=PATIENCE_S
        ) as app:
            await app.settings.update_conversation(
                USERS[0], peer="ann", mute_until=datetime(2100, 1, 1, tzinfo=UTC), device_id="phone"
            )
            with pytest.raises(PermissionDenied):
                await app.settings.update_conversation(USERS[1], peer="ann", mute_until=None)
        await asyncio.gather(*(client.messages.send("ann", to=user, text="again") for user in USERS))
        await drained(client, USERS)
        assert {(entry["user_id"], entry["waiting_messages"]) for entry in webhook.notified()} == {
            (user, 2) for user in USERS[1:]
        }
        assert all(entry["alert"] for entry in webhook.notified())

        # The muted chat's update is due in a minute, unless it has to retract a text.
        webhook.requests.clear()
        await client.messages.delete("ann", "first", to=USERS[0])
        await drained(client, USERS)
        updates = [(entry["user_id"], entry["alert"], entry["unread_count"]) for entry in webhook.notified()]
        assert updates == [(USERS[0], None, 0)]
        assert [process.poll() for process in competing] == [None, None]

    async def run() -> None:
        async with cluster, cluster.client(timeout_s=PATIENCE_S) as client:
            with ExitStack() as workers:
                await story(client, workers)

    asyncio.run(run())
