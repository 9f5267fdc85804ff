"""Real cells under faults: kill -9 at each step of a move, a full destination, and a cell that is down."""

from __future__ import annotations

import asyncio
import itertools
import os
import signal
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import pytest

from kvraft.api.shards import shard_of
from kvraft.client import AlarmKind, Client, KvraftError
from kvraft.demo.conversations import DEVICE, Conversations
from tests.cluster.support.cells import Cells
from tests.cluster.support.harness import PATIENCE_S, eventually

STEPS = (
    "begin",
    "open",
    "leave",
    "import",
    "freeze",
    "verify",
    "commit",
    "adopt",
    "release",
    "finish",
    "sweep",
)
SHARD = 700


def in_shard(prefix: str, count: int) -> list[str]:
    ids = (f"{prefix}{number}" for number in itertools.count())
    return list(itertools.islice((each for each in ids if shard_of(each) == SHARD), count))


@asynccontextmanager
async def chatting(client: Client, others: list[str]) -> AsyncIterator[Conversations]:
    """Two users and a group in the shard that moves chat with other users. Fails unless delivery is exact."""
    users = [*in_shard("mover", 2), *others]
    chat = Conversations(client, users, {in_shard("group", 1)[0]: users, "staying": users}, pause_s=0.25)
    async with chat.running(PATIENCE_S):
        await chat.more(10)
        yield chat
        await chat.more(10)
    assert chat.tally().is_exact, chat.tally()
    assert chat.groups_in_disorder() == []


def stoppable(cells: Cells) -> Cells:
    for cluster in cells:
        cluster.programs = {
            each: ["stop_at_step.py", str(cells.directory / "step")] for each in cluster.node_ids
        }
    return cells


def is_stopped(pid: int) -> bool:
    return Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[0] == "T"


async def move_with_a_kill(cells: Cells, destination: int, step: str, victim: int) -> None:
    """Moves the shard, and kills the leader of a cell while a node is about to apply a step."""
    cluster, trigger = cells[victim], cells.directory / "step"
    leader = await cluster.leader()
    trigger.write_text(step)
    queuing = asyncio.create_task(cells.move_shards(SHARD, destination, wait=False))

    async def is_reached() -> bool:
        return any(is_stopped(int(each.suffix[1:])) for each in cells.directory.glob("step.*"))

    await eventually(is_reached, f"a node stops at {step}")
    (marker,) = cells.directory.glob("step.*")
    marker.unlink()
    stopped, killed = int(marker.suffix[1:]), cluster.processes[leader].pid
    await cluster.kill(leader)
    if stopped != killed:
        os.kill(stopped, signal.SIGCONT)
    if len(cluster.members) > 1:
        await cluster.leader()
    cluster.start(leader)
    await queuing
    assert (await cells.moved()).owners[SHARD] == destination, step

    async def is_clean() -> bool:
        return not any(each.error or each.moves for each in (await cells.statuses()).values())

    await eventually(is_clean, f"the old copies are deleted after a kill at {step}")


def test_a_source_killed_during_the_freeze_loses_nothing(tmp_path: Path) -> None:
    async def story() -> None:
        async with stoppable(Cells(tmp_path, auth=True)) as cells, cells.client() as client:
            async with chatting(client, ["ann", "bob"]):
                await move_with_a_kill(cells, 1, "verify", victim=0)
            await cells.settled()

    asyncio.run(story())


@pytest.mark.nightly(covered_by="test_a_source_killed_during_the_freeze_loses_nothing")
@pytest.mark.parametrize("party", ["source", "destination", "cell 0"])
def test_a_leader_is_killed_at_each_step_of_a_move(tmp_path: Path, party: str) -> None:
    async def story() -> None:
        async with stoppable(Cells(tmp_path, cells=3, nodes=3, auth=True)) as cells, cells.client() as client:
            for cell_id, user in enumerate(["bob", "cid"], 1):
                await cells.move(user, cell_id)
            await cells.move_shards(SHARD, 1)
            await cells.settled()
            async with chatting(client, ["ann", "bob", "cid"]) as chat:
                for step, (source, destination) in zip(STEPS, itertools.cycle([(1, 2), (2, 1)])):
                    victim = {"source": source, "destination": destination, "cell 0": 0}[party]
                    print(f"killing the leader of cell {victim} at {step}")
                    await move_with_a_kill(cells, destination, step, victim)
                    await chat.more(10)
            await cells.settled()
            await cells.assert_equal_states()

    asyncio.run(story())


def test_a_move_that_would_fill_its_destination_is_aborted(tmp_path: Path) -> None:
    """The limit is reached in the middle of the copy. The move succeeds once there is space."""
    (config := tmp_path / "destination.toml").write_text("state_quota_bytes = 4_000_000")
    (heavy,) = in_shard("heavy", 1)
    payloads = [bytes([number]) * 60_000 for number in range(200)]

    async def story() -> None:
        async with Cells(tmp_path, cells=1, auth=True) as cells, cells.client() as client:
            destination = await cells.start(1, f"--config={config}", "--flush-interval-ms=100")
            await cells.add(1)
            await client.sessions.register_device(heavy, DEVICE)
            for payload in payloads:
                await client.messages.send("ann", to=heavy, payload=payload)

            async with chatting(client, ["ann", "bob"]) as chat:
                await cells.move(heavy, 1, wait=False)
                assert (await cells.moved()).owners[SHARD] == 0
                assert AlarmKind.NO_SPACE not in [each.kind for each in (await destination.status(1)).alarms]
                await chat.more(50)
                config.write_text("")
                destination.signal(1, signal.SIGHUP)
                await destination.said(1, "reloaded")
                await cells.move(heavy, 1)
            received = []
            async for message in client.messages.receive(heavy, DEVICE, until_empty=True):
                received.append(message.message.payload)
                await message.ack()
            assert received == payloads
            await cells.settled()

    asyncio.run(story())


@pytest.mark.sampled
@pytest.mark.parametrize("down", [0, 2])
def test_direct_messages_continue_while_another_cell_is_down(tmp_path: Path, down: int) -> None:
    async def story() -> None:
        async with Cells(tmp_path, cells=3, auth=True) as cells, cells.client(1) as client:
            await cells.spread()
            ann, bob, cut_off = [await cells.user_in(each) for each in (1, 2 - down, down)]
            group = await cells.user_in(1, "group")
            for user in (ann, bob, cut_off):
                await client.sessions.register_device(user, DEVICE)
            await client.groups.create(group, ann, member_ids=[bob, cut_off])
            await cells.settled()

            async def texts(user: str, count: int) -> list[bytes]:
                found: list[bytes] = []

                async def are_there() -> bool:
                    found[:] = [
                        each.message.payload for each in (await client.messages.pull(user, DEVICE)).deliveries
                    ]
                    return len(found) >= count

                await eventually(are_there, f"{user} has {count} messages")
                return found

            await cells[down].kill(1)
            async with cells.client(1, timeout_s=2) as impatient:
                with pytest.raises(KvraftError):
                    await impatient.messages.pull(cut_off, DEVICE)
            sent = [b"%d" % number for number in range(20)]
            for payload in sent:
                await client.messages.send(ann, to=bob, payload=payload)
                await client.messages.send(bob, to=ann, payload=payload)
            assert [await texts(user, 20) for user in (ann, bob)] == [sent, sent]
            await client.messages.send(ann, group=group, payload=b"all", sender_device_id=DEVICE)
            assert await texts(bob, 21) == [*sent, b"all"]

            cells[down].start(1)
            assert await texts(cut_off, 1) == [b"all"]

    asyncio.run(story())
