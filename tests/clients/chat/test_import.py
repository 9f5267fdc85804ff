"""An import into two secured cells, through a kill of kvctl and of a leader, as new devices then see it."""

from __future__ import annotations

import asyncio
import json
import sys
from collections import defaultdict
from contextlib import AsyncExitStack
from pathlib import Path

import pytest

from bench.history_import import generated
from bench.processes import running
from kvraft.local.ports import free_ports
from tests.clients.chat.deployment import Deployment
from tests.clients.chat.device import Device
from tests.clients.chat.network import Network
from tests.cluster.support.cell_admin import kvctl
from tests.cluster.support.harness import eventually, tls_flags
from tests.unit.push.mocks import Mocks

pytestmark = pytest.mark.needs("node")


def with_groups(lines: list[dict], groups: int) -> list[dict]:
    """Moves the messages to the most addressed users into groups. A third of their authors have left."""
    received = defaultdict(list)
    for line in lines:
        received[line["to"]].append(line)
    for user_id in sorted(received, key=lambda each: -len(received[each]))[:groups]:
        authors = sorted({line["from"] for line in received[user_id]})
        lines.append(
            {"kind": "group", "group": f"of-{user_id}", "members": [user_id, *authors[len(authors) // 3 :]]}
        )
        for line in received[user_id]:
            line["group"] = f"of-{line.pop('to')}"
    return lines


def expected_views(lines: list[dict]) -> dict[str, dict[tuple[str, str], list[tuple]]]:
    """Returns each user's conversations, with the ID, author, time and text of their messages."""
    members = {line["group"]: line["members"] for line in lines if "members" in line}
    views = defaultdict(lambda: defaultdict(list))
    for line in (each for each in lines if "id" in each):
        if "group" in line:
            readers = dict.fromkeys(members[line["group"]], ("groupId", line["group"]))
        else:
            readers = {line["from"]: ("peerId", line["to"]), line["to"]: ("peerId", line["from"])}
        for user_id, target in readers.items():
            views[user_id][target].append((line["id"], line["from"], line["time"] * 1_000, line["text"]))
    return views


async def import_through_kills(site: Deployment, file: Path, first_user: str) -> None:
    cell = site.cells[0]
    flags = [
        f"--endpoints={cell.endpoints}",
        f"--token-file={cell.auth.service_token_file}",
        *tls_flags(cell.tls),
    ]

    async def start() -> asyncio.subprocess.Process:
        """Returns while the import is adding messages."""
        before = (await site.admin.history.unread_total(first_user)).header.revision
        command = [
            "-m",
            "kvctl",
            *flags,
            "-o",
            "json",
            "msg",
            "import",
            "--history",
            "--concurrency=64",
            file,
        ]
        process = await asyncio.create_subprocess_exec(
            sys.executable, *command, stdout=asyncio.subprocess.PIPE
        )

        async def has_advanced() -> bool:
            return (await site.admin.history.unread_total(first_user)).header.revision > before + 200

        await eventually(has_advanced, "the import adds messages")
        return process

    (process := await start()).kill()
    assert await process.wait() < 0
    leader = await site.cells[1].leader()
    process = await start()
    await site.cells[1].kill(leader)
    assert process.returncode is None
    result = json.loads((await process.communicate())[0])
    assert (process.returncode, result["imported"] + result["present"]) == (0, result["messages"])
    assert 0 < result["present"] < result["messages"]
    site.cells[1].start(leader)


async def play(directory: Path, mocks: Mocks, lines: list[dict], devices: int) -> None:
    views = expected_views(lines)
    busiest = sorted(views, key=lambda each: -len(views[each]))[:devices]
    (file := directory / "history.jsonl").write_text("".join(json.dumps(each) + "\n" for each in lines))
    async with AsyncExitStack() as stack:
        await mocks.start(stack)
        site = await stack.enter_async_context(Deployment(directory))
        cell, admin, sleeper = site.cells[0], site.admin, busiest[0]
        await admin.sessions.register_device(sleeper, "asleep")
        await admin.push.set_token(sleeper, "asleep", "ab" * 32, provider="apns")
        await admin.changes.subscribe("all")
        (port,) = free_ports(1)
        settings = {"endpoints": cell.endpoints, "metrics_address": f"127.0.0.1:{port}"}
        settings |= {
            name: getattr(cell.auth.admin_tls, name) for name in ("ca_file", "cert_file", "key_file")
        }
        config = mocks.config("\n".join(f'{name} = "{value}"' for name, value in settings.items()))
        worker = [sys.executable, "-m", "kvraft", "push", f"--config={config}"]
        stack.enter_context(running([worker], [port], directory))

        await import_through_kills(site, file, sleeper)

        assert not (await admin.messages.pull(sleeper, "asleep")).deliveries
        assert not (await admin.changes.lease("all")).batches
        (directory / "chat.mjs").write_bytes(site.gateway.ask("GET", "/v1/chat.js").body)
        for user_id in busiest:
            network = await stack.enter_async_context(Network(site.gateway.port))
            await (device := Device(user_id, "phone", directory, network, cell.user_token)).start()
            stack.push_async_callback(device.kill)
            await device.has_status("online")
            listed = await device.do("list")
            assert (len(listed), sum(each["unreadCount"] for each in listed)) == (len(views[user_id]), 0)
            for target, expected in views[user_id].items():
                shown = await device.do("view", target)
                assert [
                    (each["id"], each["senderId"], each["time"], each["text"]) for each in shown
                ] == expected
            assert (device.violations, device.announced) == ([], {})
        for user_id in views.keys() - busiest:
            for (kind, name), expected in views[user_id].items():
                found = admin.history.all_messages(user_id, **{kind.removesuffix("Id"): name})
                assert [each.message.message_id async for each in found][::-1] == [
                    each[0] for each in expected
                ]
        await kvctl(site.cells, "check")

        empty = json.dumps({"userId": sleeper, "peerId": sleeper}).encode()
        for token, status in ((cell.service_token, 200), (cell.user_token(sleeper), 403)):
            site.gateway.token = token
            assert site.gateway.ask("POST", "/v1/history:import", empty).status == status

        async def has_push() -> bool:
            return bool(mocks.apns.requests)

        assert not await has_push()
        await admin.messages.send("ann", to=sleeper, text="live", keep_history=True)
        await eventually(has_push, "the worker pushes a live message")


@pytest.mark.release(covered_by="docs/test_importing.py::test_the_example_messenger_shows_a_converted_table")
def test_new_devices_show_an_interrupted_import(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    asyncio.run(
        play(tmp_path, Mocks(tmp_path, monkeypatch), with_groups(list(generated(2_000)), 3), devices=2)
    )
