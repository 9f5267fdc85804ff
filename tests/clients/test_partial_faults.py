"""One client sends, receives and watches while its node works only in part. `-s` prints the delays."""

from __future__ import annotations

import asyncio
import itertools
import time
from collections.abc import Awaitable, Callable, Iterator

import pytest

from tests.clients.driver import Driver
from tests.clients.languages import QUICK_IN_THE_GATE, Language
from tests.clients.secured import connect
from tests.cluster.support.harness import PATIENCE_S, Cluster, eventually
from tests.cluster.support.partitions import CALLER, FAULTS, Partitions

pytestmark = pytest.mark.parametrize("language", QUICK_IN_THE_GATE)
LARGE = "x" * 50_000
_NUMBERS = itertools.count()


class User:
    """A client with a receiver and a watch, both at node 1."""

    def __init__(self, driver: Driver, network: Partitions) -> None:
        self.driver, self.network, self.name = driver, network, f"user{next(_NUMBERS)}"

    async def start(self, timeout_s: float) -> None:
        await connect(self.driver, self.network.cluster, timeout_s=timeout_s)
        await self.driver.do("register", user_id=self.name, device_id="phone")
        self.receiving = self.driver.begin("receive", user_id=self.name, device_id="phone")
        self.watching = self.driver.begin("watch", prefix=f"chat/{self.name}/", start_revision=1)
        await self.is_reached()

    async def is_reached(self, text: str = "hello") -> None:
        """Another client writes, and this one receives both writes once."""
        name = str(next(_NUMBERS))
        async with self.network.cluster.client(2, 3) as other:
            await other.messages.send(self.name, to=self.name, message_id=name, text=text)
            await other.kv.put(f"chat/{self.name}/{name}".encode(), b"")
        await self._expect(name)

    async def reaches_itself(self) -> None:
        name = str(next(_NUMBERS))
        await self.driver.do("send", sender_id=self.name, user_id=self.name, message_id=name, text=name)
        await self.driver.do("put", key=f"chat/{self.name}/{name}", value="")
        await self._expect(name)

    async def _expect(self, name: str) -> None:
        message = await self.receiving.event()
        assert message["message_id"] == name
        await self.driver.do("ack", of=self.receiving.number, seq=message["seq"])
        assert (await self.watching.event())["keys"] == [f"chat/{self.name}/{name}"]


Play = Callable[[Callable[[User], Awaitable[None]]], None]


@pytest.fixture(scope="module")
def site(tmp_path_factory: pytest.TempPathFactory) -> Iterator[tuple[asyncio.Runner, Partitions]]:
    with asyncio.Runner() as runner, Partitions() as network:
        network.prepare(cluster := Cluster(tmp_path_factory.mktemp("cluster"), auth=True))
        runner.run(cluster.__aenter__())
        yield runner, network
        runner.run(cluster.__aexit__(None, None, None))


@pytest.fixture
def play(site: tuple[asyncio.Runner, Partitions], language: Language) -> Play:
    runner, network = site
    language.make()

    async def run(story: Callable[[User], Awaitable[None]]) -> None:
        async with asyncio.timeout(3 * PATIENCE_S), Driver(language.run) as driver:
            network.place(driver._process.pid, CALLER)
            await network.elect()
            await story(user := User(driver, network))
            await user.watching.stop()
            await user.receiving.stop()

    return lambda story: runner.run(run(story))


def test_streams_leave_an_unreachable_leader_and_a_stalled_follower(play: Play) -> None:
    async def story(user: User) -> None:
        network = user.network

        async def is_direct() -> bool:
            await asyncio.gather(network.elect(), asyncio.sleep(1))
            before = network.direct_bytes
            await user.is_reached(LARGE)
            return network.direct_bytes - before > len(LARGE)

        await user.start(PATIENCE_S)
        await network.elect(2)
        with network.fault("stalled"):
            await user.is_reached()
        await eventually(is_direct, "the receiver follows the leader")
        with network.fault("unreachable"):
            await user.is_reached()
        await eventually(is_direct, "the receiver leaves its relay")

    play(story)


@pytest.mark.nightly(covered_by="test_streams_leave_an_unreachable_leader_and_a_stalled_follower")
@pytest.mark.parametrize("fault", FAULTS)
def test_no_call_fails_with_the_default_timeout(play: Play, language: Language, fault: str) -> None:
    async def story(user: User) -> None:
        await user.start(5)
        await user.reaches_itself()
        with user.network.fault(fault):
            delays = []
            for _ in range(4):
                began_s = time.monotonic()
                await user.reaches_itself()
                delays.append(f"{time.monotonic() - began_s:.1f} s")
            print(language.name, fault, *delays)

    play(story)
