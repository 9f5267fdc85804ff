"""The change feed on real processes: permissions and REST, and the worker of `examples/search`."""

from __future__ import annotations

import ast
import asyncio
import os
import random
import sqlite3
import subprocess
import sys
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager, suppress
from pathlib import Path
from typing import Any

import pytest

from kvraft.client import Client, ContentType, Grant, NotFound, Retention, SyncClient
from kvraft.local.ports import free_ports
from kvraft.testing import LocalCluster
from tests.cluster.messaging.test_push_worker import feed_metrics
from tests.cluster.support.cells import Cells
from tests.cluster.support.fronts import bearer, secured_front
from tests.cluster.support.harness import Cluster, eventually, restore

WORKER = Path(__file__).parents[3] / "examples" / "search" / "worker.py"
Row = tuple[str, str, int, str, str]
"""Owner, conversation, revision, sender and text."""


def test_only_its_own_permission_opens_the_feed_over_rest() -> None:
    with (
        LocalCluster(1, auth=True) as cluster,
        SyncClient(cluster.endpoints, tls=cluster.tls, token=cluster.admin_token) as admin,
        secured_front(cluster) as gateway,
    ):
        tokens = {
            "admin": cluster.admin_token,
            "service": cluster.service_token,
            "ann": cluster.user_token("ann"),
        }
        for access in ("read", "write"):
            admin.auth.update_role(access, [Grant.parse(f"{access}:change-feed")])
            admin.auth.update_principal(access, [access])
            tokens[access] = admin.auth.create_token(access).token

        def allowed(verb: str, path: str, body: object = None) -> list[str]:
            statuses = {
                name: gateway.ask(verb, path, body, bearer(each)).status for name, each in tokens.items()
            }
            assert set(statuses.values()) <= {200, 403}, statuses
            return [name for name, status in statuses.items() if status == 200]

        def post(verb: str, body: object, name: str = "search") -> Any:
            return gateway.ask("POST", f"/v1/subscriptions/{name}:{verb}", body, bearer(tokens["write"]))

        assert allowed("PUT", "/v1/subscriptions/search", {"includePayloads": True}) == ["admin"]
        assert allowed("GET", "/v1/subscriptions") == ["admin", "read", "write"]
        assert allowed("POST", "/v1/subscriptions/search:lease", {}) == ["admin", "write"]
        assert allowed("POST", "/v1/subscriptions/search:acknowledge", {}) == ["admin", "write"]
        (grant,) = gateway.ask("GET", "/v1/me", None, bearer(tokens["write"])).json["grants"]
        assert grant["resource"] == "RESOURCE_CHANGE_FEED"
        assert post("lease", {}, "unknown").status == 404
        for invalid in ({"maxEvents": 1_001}, {"leaseDuration": "0.5s"}, {"wait": "61s"}):
            assert post("lease", invalid).status == 400
        assert post("acknowledge", {"results": [{"partition": 1_024, "leaseRevision": "1"}]}).status == 400

        admin.sessions.register_device("bob", "phone")
        with ThreadPoolExecutor(1) as pool:
            waiting = pool.submit(post, "lease", {"wait": "30s"})
            with SyncClient(cluster.endpoints, tls=cluster.tls, token=tokens["ann"]) as ann:
                ann.messages.send("ann", to="bob", text="tea")
            (batch,) = waiting.result().json["batches"]
        assert [(each["kind"], each["message"]["payload"]) for each in batch["events"]] == [
            ("CHANGE_KIND_SEND", "dGVh")
        ]
        assert admin.changes.subscriptions().subscriptions[0].backlog_events == 1
        result = {name: batch[name] for name in ("partition", "leaseRevision")}
        assert post("acknowledge", {"results": [result]}).json["acknowledged"] == 1
        assert admin.changes.subscriptions().subscriptions[0].backlog_events == 0
        assert allowed("DELETE", "/v1/subscriptions/search") == ["admin"]


class Workers:
    """Processes that share one index."""

    def __init__(self, directory: Path) -> None:
        self.database, self._log = directory / "index.db", directory / "workers.log"
        self.processes: list[subprocess.Popen[bytes]] = []

    def start(self, endpoints: str) -> None:
        command = [sys.executable, WORKER, self.database, "--lease=2"]
        with self._log.open("ab") as log:
            environment = {**os.environ, "KVRAFT_ENDPOINTS": endpoints}
            self.processes.append(subprocess.Popen(command, env=environment, stderr=log))

    def kill(self, position: int = 0) -> None:
        process = self.processes.pop(position)
        assert process.poll() is None, self._log.read_text()
        process.kill()
        process.wait()

    def rebuilds(self) -> int:
        return self._log.read_text().count("rebuilt the index")

    async def rebuilt(self, count: int) -> None:
        async def has_count() -> bool:
            return self.rebuilds() >= count

        await eventually(has_count, f"the index is built {count} times")

    def search(self, query: str) -> set[Row]:
        with closing(sqlite3.connect(self.database)) as database:
            columns = "owner, conversation, revision, sender, messages.text"
            found = f"SELECT {columns} FROM words JOIN messages ON id = words.rowid WHERE words MATCH ?"
            return set(database.execute(found, (query,)))

    async def served(self, endpoints: str, user: str, query: str) -> set[str]:
        """Returns the texts that the example's own search prints for a user."""
        command = [sys.executable, WORKER, self.database, f"--user={user}", f"--search={query}"]
        environment = {**os.environ, "KVRAFT_ENDPOINTS": endpoints}
        printed = await asyncio.to_thread(subprocess.check_output, command, env=environment, text=True)
        return {ast.literal_eval(line.partition(": ")[2]) for line in printed.splitlines()}


@contextmanager
def workers_in(directory: Path) -> Iterator[Workers]:
    workers = Workers(directory)
    try:
        yield workers
    finally:
        for process in workers.processes:
            process.kill()
            process.wait()


async def history(client: Client, users: list[str]) -> set[Row]:
    """Returns the text messages that these users can read."""
    rows = set()
    for user in users:
        with suppress(NotFound):
            async for each in client.history.all_conversations(user):
                async for entry in client.history.all_messages(user, peer=each.peer_id, group=each.group_id):
                    side = ("", each.group_id) if each.group_id else (user, each.peer_id)
                    if entry.message.content_type is ContentType.TEXT:
                        rows.add((*side, entry.revision, entry.message.sender_id, entry.message.text))
    return rows


async def drained(client: Client) -> None:
    async def is_empty() -> bool:
        listed = await client.changes.subscriptions()
        (status,) = listed.subscriptions
        return not (listed.unavailable_cell_ids or status.backlog_events or status.lag_s)

    await eventually(is_empty, "the feed is empty")


async def chat(client: Client, users: list[str], group: str, chance: random.Random, count: int) -> None:
    """Sends, edits and deletes messages that all contain the word "tea"."""
    for _ in range(count):
        sender, peer = chance.sample(users, 2)
        to = {"group": group} if chance.random() < 0.3 else {"to": peer}
        text = f"tea {chance.getrandbits(40)}"
        sent = await client.messages.send(sender, text=text, keep_history=chance.random() < 0.9, **to)
        if chance.random() < 0.3:
            await client.messages.edit(sender, sent.message_id, text=f"more {text}", **to)
        if chance.random() < 0.2:
            await client.messages.delete(sender, sent.message_id, **to)


@pytest.mark.nightly(covered_by="test_the_index_recovers_from_a_gap_and_a_restore")
def test_the_index_equals_the_history_after_failures_a_move_and_an_erasure(tmp_path: Path) -> None:
    async def story(cells: Cells, client: Client, workers: Workers) -> None:
        await cells.spread()
        users = [*await cells.users_in(0, 3), *await cells.users_in(1, 3)]
        for user in users:
            await client.sessions.register_device(user, "phone")
        for group in ("team", "doomed"):
            await client.groups.create(group, users[0], member_ids=users[1:])
        await client.contacts.block(users[1], users[4])
        await client.changes.subscribe("search", include_payloads=True)
        for cell_id in (0, 1):
            workers.start(cells[cell_id].endpoints)
        await workers.rebuilt(1)
        await client.messages.send("unregistered", to=users[0], text="tea", keep_history=True)

        async def kill_leader(cell_id: int) -> None:
            await cells[cell_id].kill(leader := await cells[cell_id].leader())
            await cells[cell_id].leader()
            cells[cell_id].start(leader)

        async def crash_worker() -> None:
            workers.kill()
            workers.start(cells.endpoints)

        async def move() -> None:
            for owner in (users[0], "team"):
                await cells.move(owner, 1 - await cells.owner(owner))

        for seed, fault in enumerate(
            (lambda: kill_leader(0), crash_worker, move, lambda: kill_leader(1), crash_worker)
        ):
            writers = [
                asyncio.create_task(chat(client, users, group, random.Random(f"{seed} {at}"), 40))
                for at, group in enumerate(("team", "team", "doomed"))
            ]
            await chat(client, users, "team", random.Random(seed), 10)
            await fault()
            await asyncio.gather(*writers)

        while workers.processes:  # so that the erasure meets a backlog
            workers.kill()
        await chat(client, users, "team", random.Random(41), 80)
        await client.groups.delete("doomed")
        erased = users[3]
        await client.admin.erase_user(erased)
        for _ in range(2):
            workers.start(cells.endpoints)
        await cells.settled()
        await drained(client)
        expected = await history(client, users)
        assert workers.search("tea") == expected
        assert workers.rebuilds() == 1, "only events have kept the index current"
        assert len(expected) > 400
        assert erased in {row[3] for row in expected} - {row[0] for row in expected}  # others keep theirs
        for cluster in cells:
            async with cluster.admin() as admin:
                assert [each async for step in admin.admin.check() for each in step.findings] == []
        await cells.assert_equal_states()

    async def run() -> None:
        async with Cells(tmp_path / "cells", nodes=3) as cells, cells.admin() as client:
            with workers_in(tmp_path) as workers:
                await story(cells, client, workers)

    asyncio.run(run())


def test_the_index_recovers_from_a_gap_and_a_restore(tmp_path: Path) -> None:
    users, chance, saved = ["ann", "bob", "cy"], random.Random(1), tmp_path / "backup"

    async def equals_history(client: Client, workers: Workers, rebuilds: int) -> None:
        await workers.rebuilt(rebuilds)
        await drained(client)

        async def is_equal() -> bool:
            return workers.search("tea") == await history(client, users) != set()

        await eventually(is_equal, "the index equals the history")
        workers.kill()

    async def run(workers: Workers) -> None:
        ops = f"127.0.0.1:{free_ports(1)[0]}"
        async with (
            Cluster(tmp_path / "old", nodes=1, flags=[f"--ops-address={ops}"]) as old,
            old.admin() as client,
        ):
            for user in users:
                await client.sessions.register_device(user, "phone")
            await client.groups.create("team", "ann", member_ids=users[1:])
            await chat(client, users, "team", chance, 20)  # before the subscription
            await client.changes.subscribe("search", include_payloads=True, max_bytes=2_000)
            workers.start(old.endpoints)
            await equals_history(client, workers, 1)
            saved.write_bytes(b"".join([chunk.data async for chunk in client.cluster.backup()]))
            await chat(client, users, "team", chance, 60)
            (status,) = (await client.changes.subscriptions()).subscriptions
            metrics = await asyncio.to_thread(feed_metrics, ops)
            assert metrics["kvraft_change_feed_dropped_events_total"] == status.dropped_events > 0
            assert metrics["kvraft_change_feed_backlog_events"] == status.backlog_events
            assert metrics["kvraft_change_feed_backlog_bytes"] == status.backlog_bytes <= 2_000
            assert metrics["kvraft_change_feed_lag_seconds"] >= status.lag_s > 0
            workers.start(old.endpoints)
            await equals_history(client, workers, 2)
        rebuilds = workers.rebuilds()
        new, _ = await restore(saved, old, tmp_path / "new", "--accept-resurrection")
        async with new, new.admin() as client:
            workers.start(new.endpoints)
            await equals_history(client, workers, rebuilds + 1)

    with workers_in(tmp_path) as workers:
        asyncio.run(run(workers))


def test_a_search_returns_nothing_that_the_history_has_removed_without_an_event(tmp_path: Path) -> None:
    async def story(endpoints: str, client: Client, workers: Workers) -> None:
        async def send(text: str, **to: Any) -> None:
            await client.messages.send("ann", text=f"tea {text}", keep_history=True, **to)

        for user in ("ann", "bob", "cy", "dee"):
            await client.sessions.register_device(user, "phone")
        for group in ("aged", "counted", "full", "cleared"):
            await client.groups.create(group, "ann", member_ids=["bob"])
        await client.changes.subscribe("search", include_payloads=True)
        workers.start(endpoints)
        await workers.rebuilt(1)
        for group in ("aged", "counted", "full", "cleared"):
            await send(group, group=group)
        await send("kept", group="counted")
        await send("cleared by both", to="cy")
        await send("cleared by ann", to="bob")
        await client.settings.update_conversation("ann", peer="dee", disappear_after_s=3)
        await send("disappearing", to="dee")
        await drained(client)
        workers.kill()  # a search must not depend on a running worker
        assert len({row[4] for row in workers.search("tea NOT disappearing")}) == 7

        await client.groups.update("aged", history_retention=Retention(max_age_s=1))
        await client.groups.update("counted", history_retention=Retention(max_messages=1))
        await client.admin.update_quotas(group_history_bytes=1 << 20, evict_history=True)
        for _ in range(20):
            await client.messages.send("ann", group="full", payload=bytes(65_000), keep_history=True)
        for user, peer in (("ann", "cy"), ("cy", "ann"), ("ann", "bob")):
            await client.history.clear(user, peer=peer)
        for user in ("ann", "bob"):
            await client.history.clear(user, group="cleared")
        expected = {"ann": {"tea kept"}, "bob": {"tea kept", "tea cleared by ann"}, "cy": set(), "dee": set()}

        async def is_removed() -> bool:
            return {row[4] for row in await history(client, list(expected))} == expected["bob"]

        await eventually(is_removed, "the history has removed the messages")
        assert {user: await workers.served(endpoints, user, "tea") for user in expected} == expected

        with closing(sqlite3.connect(workers.database)) as database, database:
            database.execute("UPDATE rebuild SET due_time = 0")  # the interval has passed
        workers.start(endpoints)
        await workers.rebuilt(2)
        assert workers.search("tea") == await history(client, list(expected))

    async def run(workers: Workers) -> None:
        async with Cluster(tmp_path / "nodes", nodes=1) as cluster, cluster.admin() as client:
            await story(cluster.endpoints, client, workers)

    with workers_in(tmp_path) as workers:
        asyncio.run(run(workers))
