"""`kvraft push` as a process, between two secured cells and the mocks of the providers."""

from __future__ import annotations

import asyncio
import subprocess
import sys
from contextlib import AsyncExitStack, suppress
from pathlib import Path

from click.testing import CliRunner

from kvraft.client import Grant
from kvraft.local.ports import free_ports
from kvraft.push.commands import push
from tests.cluster.operations.test_ops import get
from tests.cluster.support.cells import Cells
from tests.cluster.support.harness import PATIENCE_S, eventually
from tests.unit.push.mocks import Mocks, error

SHORT_LEASES = "from kvraft.push import worker; worker.LEASE_S = 2; from kvraft.__main__ import main; main()"
PROVIDERS = ("apns", "fcm", "webpush")


def test_every_device_is_notified_through_crashes(tmp_path: Path, monkeypatch) -> None:
    log, token_file, probes = tmp_path / "push.log", tmp_path / "token", f"127.0.0.1:{free_ports(1)[0]}"

    async def story(stack: AsyncExitStack) -> None:
        def start(*program: str) -> subprocess.Popen:
            with log.open("ab") as output:
                process = subprocess.Popen(
                    [sys.executable, *program, "push", f"--config={file}"], stderr=output
                )
            stack.enter_context(process)
            stack.callback(process.kill)
            return process

        async def has_requests() -> bool:
            return all(mocks.all[name].requests for name in PROVIDERS)

        async def is_refused() -> bool:
            return "cannot lease entries" in log.read_text()

        async def is_ready() -> bool:
            with suppress(OSError):
                return await asyncio.to_thread(get, probes, "/readyz") == "ok\n"
            return False

        async def is_drained() -> bool:
            return not any(
                each.pending
                for listed in await asyncio.gather(*map(client.push.tokens, users))
                for each in listed.tokens
            )

        async def say(text: str) -> None:
            for user in users:
                await client.messages.send("ann", to=user, text="secret", message_id=text, keep_history=True)

        def notified(text: str) -> set[tuple[str, str]]:
            return {
                device
                for device, token in tokens.items()
                if any(
                    each.get("data", each).get("messageId") == text
                    for each in mocks.all[device[1]].delivered[token]
                )
            }

        async def test(*words: str):
            return await asyncio.to_thread(CliRunner().invoke, push, ["test", f"--config={file}", *words])

        mocks = await Mocks(tmp_path, monkeypatch).start(stack)
        cells = await stack.enter_async_context(Cells(tmp_path / "cells", cells=1, nodes=3, auth=True))
        await cells.start(1, nodes=1)
        await cells.add(1)
        await cells.move("far", 1)
        users, client = ["far", await cells.user_in(0)], await stack.enter_async_context(cells.client())
        tokens = {(user, name): mocks.all[name].register() for user in users for name in PROVIDERS}
        gone = {("far", f"old-{name}"): mocks.all[name].register() for name in PROVIDERS}
        for (user, device), token in (tokens | gone).items():
            await client.sessions.register_device(user, device)
            await client.push.set_token(user, device, token, provider=device.removeprefix("old-"))
        for (_, device), token in gone.items():
            mocks.all[device.removeprefix("old-")].unregister(token)
        admin = await stack.enter_async_context(cells.admin())
        await admin.auth.update_role("pusher", [Grant.parse("write:push-feed")])
        await admin.auth.update_principal("pusher", ["pusher"])
        token_file.write_text(own_token := (await admin.auth.create_token("pusher")).token)
        (admin_file := tmp_path / "admin.token").write_text(cells[0].admin_token)
        settings = {each: getattr(cells[0].tls, each) for each in ("ca_file", "cert_file", "key_file")}
        settings |= {"endpoints": cells[0].endpoints, "token_file": token_file, "metrics_address": probes}
        file = mocks.config(
            "".join(f'{key} = "{value}"\n' for key, value in settings.items()) + 'log_level = "debug"'
        )

        assert "pass --token-file" in (await test("far")).output
        one, every = (
            await test("far", "apns", f"--token-file={admin_file}"),
            await test("far", f"--token-file={admin_file}"),
        )
        assert (one.exit_code, one.output) == (0, "apns (apns): sent: HTTP 200\n")
        assert (every.exit_code, every.output.count(": sent: "), every.output.count("\n")) == (1, 3, 6)
        assert (
            'old-apns (apns): unregistered: HTTP 410 Unregistered {"reason": "Unregistered"}' in every.output
        )
        assert len((await client.push.tokens("far")).tokens) == 6

        for each in mocks.all.values():
            each.requests.clear()
            each.is_responding.clear()
        await say("first")
        killed = start("-c", SHORT_LEASES)
        await eventually(has_requests, "a worker holds leases")
        killed.kill()
        await asyncio.to_thread(killed.wait)

        token_file.write_text(cells[0].user_token("ann"))
        survivor = start("-m", "kvraft")
        await eventually(is_refused, "the worker reports its token")
        assert not await is_ready()
        mocks.apns.faults += [error(429, "TooManyRequests"), "goaway"]
        mocks.webpush.faults += [error(503, retry_after="1"), error(429)]
        for each in mocks.all.values():
            each.is_responding.set()
        token_file.write_text(own_token)
        await eventually(is_ready, "the worker has read the new token")
        await eventually(is_drained, "the feed is empty", 3 * PATIENCE_S)
        assert notified("first") == set(tokens)

        mocks.fcm.access_tokens.clear()
        await cells[0].kill(await cells[0].leader())
        await say("second")
        await eventually(is_drained, "the feed is empty", 3 * PATIENCE_S)  # a failover can lose a lease
        assert notified("second") == set(tokens)
        assert {(u, each.device_id) for u in users for each in (await client.push.tokens(u)).tokens} == set(
            tokens
        )

        metrics = await asyncio.to_thread(get, probes, "/metrics")
        assert 'kvraft_push_notifications_total{provider="fcm",result="sent"}' in metrics
        survivor.terminate()
        assert await asyncio.to_thread(survivor.wait, PATIENCE_S) == 0
        assert "notification failed" in log.read_text()
        assert own_token not in log.read_text()
        assert mocks.leaks(log.read_text() + metrics) == []

    async def main() -> None:
        async with AsyncExitStack() as stack:
            stack.callback(lambda: print(log.read_text() if log.exists() else ""))
            await story(stack)

    asyncio.run(main())
