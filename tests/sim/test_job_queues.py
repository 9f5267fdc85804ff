"""A pool of workers on three cells, with crashes, moves, leader changes and clock steps."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from itertools import count
from typing import Any

import pytest

from kvraft.api.errors import RequestError
from kvraft.api.shards import shard_of
from kvraft.internal.v1.cell_pb2 import CellCommand
from kvraft.machine.cells import directory
from kvraft.machine.users.check import StateCheck
from kvraft.machine.users.core import keys
from kvraft.machine.users.core.space import UserSpace
from kvraft.machine.users.messages import acknowledgements, leasing
from kvraft.machine.users.queues import dead_letters, message_leases, queue_removals, queues
from kvraft.node.cells import host, request_ids
from kvraft.rpc.core.freshness import SHARD
from kvraft.rpc.core.header import ResponseHeaders
from kvraft.rpc.users.delivery.leasing import Leasing
from kvraft.storage.interfaces import StateReader
from kvraft.v1.message_pb2 import AcknowledgeMessagesRequest, LeaseMessagesRequest, LeaseMessagesResponse
from tests.sim.cells.chatting import ANN, BOB, Chat
from tests.sim.cells.cluster import World
from tests.sim.cells.mutants import Mutant, _edit, _mutant
from tests.sim.cells.nemesis import Nemesis
from tests.sim.cells.simulation import run
from tests.sim.cells.site import ThreeCells, batch, on_three_cells, send
from tests.sim.differential.cluster import Serving

JOBS, POISON, ATTEMPTS_MAX = 40, "job 7", 6
LEASE_S, SKEW_MS_MAX = 2, 200
SAFE_S = LEASE_S - 2 * SKEW_MS_MAX / 1_000
"""How long a lease lasts at least, if the clock steps forward."""
STORY_S_MAX = 120
QUEUE = {"user_id": BOB, "device_id": "phone"}


class Pool:
    """The workers, and what they have seen."""

    def __init__(self, chat: Chat) -> None:
        self.chat, self.world = chat, chat.site.world
        self.finished: set[str] = set()
        self._keys = count()
        self._holders: dict[int, tuple[int, float]] = {}
        """By job: the revision of its latest lease, and a time before which that cannot end."""

    @property
    def state(self) -> StateReader:
        return self.world.cells[self._cell_id()].state

    def _cell_id(self) -> int:
        return directory.read(self.chat.site.node(0).state).owners[shard_of(BOB)]

    async def work(self) -> None:
        chance, results = self.world.chance, {}
        while True:
            leased, results = await self._lease(max_messages=chance.randint(1, 3), **results), {}
            names = {each.seq: each.message.message_id for each in leased.deliveries}
            await asyncio.sleep(chance.uniform(0.05, 0.5))
            if not names or POISON in names.values() or chance.random() < 0.05:
                continue  # it crashes
            revision = leased.lease_revision
            if chance.random() < 0.3:
                await self._extend(revision, list(names))
                await asyncio.sleep(chance.uniform(1, 3))
            for seq in names:
                self._hold(seq, revision, 0)
            if (choice := chance.random()) < 0.1:
                nacks = [{"seq": seq, "delay": {"seconds": 1}} for seq in names]
                results = {"previous_lease_revision": revision, "nacks": nacks}
                continue
            self.finished.update(names.values())
            if choice < 0.5:
                results = {"previous_lease_revision": revision, "seqs": list(names)}
            else:
                await self._acknowledge(revision, list(names))

    async def _lease(self, **fields: object) -> LeaseMessagesResponse:
        """Retries a lease with one request ID, as the libraries do. Some responses are lost."""
        request = LeaseMessagesRequest(**QUEUE, lease_duration={"seconds": LEASE_S}, **fields)
        request.request_id.idempotency_key = b"lease %12d" % next(self._keys)
        started_s, lost = self.world.loop.time(), None
        SHARD.set(shard_of(BOB))
        while True:
            serving = Serving(self.world.chance.choice(self.world.cells[self._cell_id()].nodes))
            with suppress(RequestError, TimeoutError):
                async with asyncio.timeout(1):
                    leased = await Leasing(serving, ResponseHeaders(serving, cluster_id=1)).serve(request)
                if leased.deliveries and lost is not None:
                    assert leased.lease_revision == lost.lease_revision, "a retry has leased other jobs"
                if not leased.deliveries or self.world.chance.random() > 0.2:
                    break
                lost = leased
            await asyncio.sleep(0.05)
        for seq in (each.seq for each in leased.deliveries):
            revision, until_s = self._holders.get(seq, (0, 0))
            assert leased.lease_revision != revision, f"two workers have one lease of job {seq}"
            if leased.lease_revision > revision:
                assert self.world.loop.time() > until_s, f"two workers hold job {seq}"
                self._holders[seq] = leased.lease_revision, started_s + SAFE_S
        return leased

    def _hold(self, seq: int, revision: int, until_s: float) -> None:
        if self._holders[seq][0] == revision:
            self._holders[seq] = revision, until_s

    async def _extend(self, revision: int, seqs: list[int]) -> None:
        started_s, duration = self.world.loop.time(), {"seconds": LEASE_S}
        request = AcknowledgeMessagesRequest(
            **QUEUE, lease_revision=revision, extend_seqs=seqs, lease_duration=duration
        )
        response = await self.chat.client.write(request)
        for seq in set(seqs) - set(response.lost_seqs):
            self._hold(seq, revision, started_s + SAFE_S)

    async def _acknowledge(self, revision: int, seqs: list[int]) -> None:
        superseded = {seq for seq in seqs if self._holders[seq][0] > revision}
        request = AcknowledgeMessagesRequest(**QUEUE, lease_revision=revision, seqs=seqs)
        response = await self.chat.client.write(request)
        assert superseded <= set(response.lost_seqs), "a worker has acknowledged another's job"


async def disturb(site: ThreeCells) -> None:
    world, chance, shard = site.world, site.world.chance, shard_of(BOB)
    while True:
        await asyncio.sleep(chance.uniform(0, 1.5))
        home = site.node(0)
        owner = directory.read(home.state).owners[shard]
        if (fault := chance.randrange(3)) == 0:
            Nemesis(world).change_leader(world.cells[owner])
        elif fault == 1:
            chance.choice(world.cells).skew_ms = chance.randint(-SKEW_MS_MAX, SKEW_MS_MAX)
        else:
            move = {"first_shard": shard, "shard_count": 1, "destination": (owner + chance.randint(1, 2)) % 3}
            with suppress(RequestError):
                await host.apply(home.cells, 0, CellCommand(change_map={"begin": move}))


async def story(world: World, _: object) -> None:
    world.observers.clear()
    await (site := ThreeCells(world)).set_up()
    pool, names = Pool(chat := Chat(site)), [f"job {each}" for each in range(JOBS)]
    async with asyncio.timeout(STORY_S_MAX):
        tasks = [world.spawn(each) for each in (disturb(site), *(pool.work() for _ in range(4)))]
        for name in names:
            assert (await chat.client.write(chat.request(ANN, BOB, name))).header.revision
        while (row := queues.find(pool.state, **QUEUE)).acked + row.dead < JOBS:  # noqa: ASYNC110
            await asyncio.sleep(0.5)
        for task in tasks:
            task.cancel()
        await asyncio.sleep(5)
    assert [each.message.message_id for each in queues.dead_letters(pool.state, BOB, "phone", 0)] == [POISON]
    assert pool.finished == set(names) - {POISON}
    assert findings(pool.state) == []


def findings(state: StateReader) -> list[object]:
    check = StateCheck(state)
    while check.step(10_000):
        pass
    return list(check.findings)


@pytest.fixture(autouse=True)
def few_attempts(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(dead_letters, "ATTEMPTS_MAX", ATTEMPTS_MAX)


@pytest.mark.parametrize(
    "seed", [1, *(pytest.param(each, marks=pytest.mark.nightly) for each in range(2, 16) if each % 4)]
)
def test_no_job_is_lost_or_leased_twice_at_one_time(seed: int) -> None:
    if (failure := run(seed, story=story).failure) is not None:
        raise failure


def test_a_lease_claims_no_key_and_its_retry_finds_it_after_a_move(monkeypatch: pytest.MonkeyPatch) -> None:
    async def story(site: ThreeCells) -> None:
        request = LeaseMessagesRequest(user_id=site.user(0), device_id="phone")
        request.request_id.idempotency_key = bytes(16)

        async def lease(cell_id: int) -> list[int]:
            serving = Serving(site.node(cell_id))
            leased = await Leasing(serving, ResponseHeaders(serving, cluster_id=1)).serve(request)
            return [each.seq for each in leased.deliveries]

        await site.write(0, send(request.user_id, "job"))
        assert await lease(0) == [1]
        await site.move(request.user_id, 1)
        assert await lease(1) == [1]

    monkeypatch.delattr(request_ids, "claim_key")
    on_three_cells(story)


@pytest.mark.parametrize("removal", ["purge_queue", "remove_device"])
def test_the_removal_of_a_large_backlog_continues_after_a_move(
    monkeypatch: pytest.MonkeyPatch, removal: str
) -> None:
    set_timer = queue_removals._set_timer

    def set_timer_after_the_move(space: UserSpace, *arguments: Any) -> None:
        space.clock_ms += 10_000
        set_timer(space, *arguments)
        space.clock_ms -= 10_000

    async def story(site: ThreeCells) -> None:
        user_id = site.user(0)
        key = keys.queue_key(user_id, "phone")

        def jobs_in(cell_id: int) -> int:
            return len(list(site.node(cell_id).state.scan(*keys.entry_range(key, 0))))

        await site.apply(0, register_device={"user_id": user_id, "device_id": "spare"})
        await site.write(0, batch(*(send(user_id, str(each)) for each in range(300))))
        await asyncio.sleep(1)  # followers must apply each command under the same patches as the leader
        monkeypatch.setattr(queues, "MESSAGES_MAX", 20)
        with monkeypatch.context() as patch:
            patch.setattr(queue_removals, "_set_timer", set_timer_after_the_move)
            patch.setattr(UserSpace, "is_spent", True)
            await site.apply(0, **{removal: {"user_id": user_id, "device_id": "phone"}})
            await asyncio.sleep(1)
        await site.move(user_id, 1)
        assert jobs_in(1) == 300
        await asyncio.sleep(15)
        assert [jobs_in(0), jobs_in(1)] == [0, 0]
        for cell_id in (0, 1):
            assert findings(site.node(cell_id).state) == []
        await site.apply(1, register_device={"user_id": user_id, "device_id": "phone"})
        await site.write(1, send(user_id, "next"))
        assert site.queue(user_id) == ["next"]

    on_three_cells(story)


MUTANTS = (
    _mutant(
        "a lease ends early", _edit(leasing._Leasing, "take_returned", "until_ms > space.clock_ms or", "")
    ),
    _mutant(
        "a leased job is new again", _edit(leasing._Leasing, "take_new", "max(row.leased_seq, ", "max(0, ")
    ),
    _mutant("an expired lease never returns", _edit(message_leases, "put", "= lease.until_ms", "= 0")),
    _mutant(
        "any worker can acknowledge a job",
        _edit(acknowledgements.Acknowledging, "holds", " and lease.revision == lease_revision", ""),
    ),
    _mutant(
        "an extension has no effect",
        _edit(
            acknowledgements,
            "_under_lease",
            "acknowledging.set_lease(seq, Lease(until_ms, revision))",
            "pass",
        ),
    ),
    _mutant(
        "a crash counts no failure",
        _edit(leasing._Leasing, "_take_again", "elif dead_letters", "elif False and dead_letters"),
    ),
    _mutant(
        "a retry leases again",
        _edit(leasing, "is_empty", "return not (", "return True or ("),
    ),
)


@pytest.mark.parametrize(
    "mutant",
    [MUTANTS[0], *(pytest.param(each, marks=pytest.mark.nightly) for each in MUTANTS[1:])],
    ids=lambda each: each.name,
)
def test_job_queue_mutant_is_caught(mutant: Mutant, monkeypatch: pytest.MonkeyPatch) -> None:
    mutant.inject(monkeypatch)
    assert any(run(seed, story=story).failure for seed in (1, 2, 3))
