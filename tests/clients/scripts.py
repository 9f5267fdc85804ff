"""What every library has to stand, told to its `driver`: requests, a fault, and what must have come of it.

outlives                         messages, a counter, a watch, a lease, a lock, while leaders die and hang
repeats_what_was_not_answered    a counter, over a link that loses answers
is_taken_over                    a device is served elsewhere, and what it left comes there
says_whether_it_was_applied      errors
keeps_its_word                   writes, while no node is there for a while
has_its_rights_and_no_more       tokens, over encrypted links
"""

from __future__ import annotations

import asyncio
import signal
from collections import Counter
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from itertools import count

import pytest

from kvraft.demo.tally import tally
from kvraft.testing import LocalCluster
from tests.clients.driver import Driver, Refused
from tests.clients.lossy_link import LossyLink
from tests.clients.secured import admin, connect
from tests.support.fakes.kv_server import dead_endpoint

TTL_S = 8.0
"""Of leases: longer than a change of the leader takes on a busy machine, and shorter than the script."""
SENDERS = 8
COUNTERS = 32
PAUSE_S = 0.03
"""Between two requests of a caller: all of them together leave nodes the time to start again."""
PROGRESS = 20
"""So much has to go on, of each thing, between two faults."""
LOST_ANSWERS = 10

Script = Callable[[Driver, LocalCluster], Awaitable[None]]
Progress = Counter[str]
"""How much was done, by the name of the part."""


def outlives(faults: Sequence[signal.Signals]) -> Script:
    """Returns a script in which each fault meets the leader of the moment."""

    async def outlives_its_leaders(driver: Driver, cluster: LocalCluster) -> None:
        await live(driver, cluster, faults)

    return outlives_its_leaders


async def live(driver: Driver, cluster: LocalCluster, faults: Sequence[signal.Signals]) -> None:
    """All has to go on before a fault is mended; but watches, which a leader that hangs still holds."""
    await connect(driver, cluster)
    done, over = Progress(), asyncio.Event()
    async with asyncio.TaskGroup() as parts:
        for part in (messages, counter, watched, lease, lock):
            parts.create_task(part(driver, done, over))
        for fault in faults:
            await goes_on(done, "messages", "counter", "watched")
            leader = await asyncio.to_thread(cluster.leader)
            if fault is signal.SIGSTOP:
                cluster.pause(leader)
                await goes_on(done, "messages", "counter")
                cluster.resume(leader)
                continue
            await asyncio.to_thread(cluster.kill, leader)
            await goes_on(done, "messages", "counter", "watched")
            await asyncio.to_thread(cluster.start, leader)
            await serves(cluster, cluster.endpoint(leader))  # else the next fault would leave no majority
        await goes_on(done, "messages", "counter", "watched")
        over.set()


async def serves(cluster: LocalCluster, address: str) -> None:
    """Waits until a node that begins is there, and knows what the others know."""
    host, _, port = address.rpartition(":")
    while True:
        with suppress(OSError):
            _, writer = await asyncio.open_connection(host, port)
            writer.close()
            break
        await asyncio.sleep(0.02)
    async with admin(cluster, address) as client:
        await client.kv.get(b"any")


async def goes_on(done: Progress, *names: str) -> None:
    """Waits until some more was done of each of these."""
    before = done.copy()
    await until(lambda: all(done[name] >= before[name] + PROGRESS for name in names))


async def messages(driver: Driver, done: Progress, over: asyncio.Event) -> None:
    """What was accepted comes, once, in the order in which it was accepted."""
    await driver.do("register", user_id="bob", device_id="phone")
    accepted: dict[int, str] = {}

    async def send(sender_id: str) -> None:
        for number in count():
            if over.is_set():
                return
            message_id = f"{sender_id} {number}"
            sent = await driver.do(
                "send", sender_id=sender_id, user_id="bob", message_id=message_id, text=f"text {number}"
            )
            accepted[sent["revision"]] = message_id
            await asyncio.sleep(PAUSE_S)

    receiving = driver.begin("receive", user_id="bob", device_id="phone")
    delivered: list[str] = []
    acks: list[asyncio.Future[object]] = []

    async def receive() -> None:
        while True:
            message = await receiving.event()
            delivered.append(message["message_id"])
            done["messages"] += 1
            acks.append(driver.begin("ack", of=receiving.number, seq=message["seq"]).ended)

    async with asyncio.TaskGroup() as receivers:
        receiver = receivers.create_task(receive())
        async with asyncio.TaskGroup() as senders:
            for number in range(SENDERS):
                senders.create_task(send(f"sender-{number}"))
        await until(lambda: len(delivered) >= len(accepted))
        receiver.cancel()
    await asyncio.gather(*acks)
    await receiving.stop()
    found = tally([accepted[revision] for revision in sorted(accepted)], delivered)
    assert found.is_exact, found


async def counter(driver: Driver, done: Progress, over: asyncio.Event) -> None:
    """A key has as many versions as puts were answered."""
    before = (await driver.do("get", key="chat/counter")).get("version", 0)

    async def write() -> None:
        while not over.is_set():
            await driver.do("put", key="chat/counter", value="x")
            done["counter"] += 1
            await asyncio.sleep(PAUSE_S)

    async with asyncio.TaskGroup() as writers:
        for _ in range(COUNTERS):
            writers.create_task(write())
    versions = (await driver.do("get", key="chat/counter"))["version"] - before
    assert versions == done["counter"], f"{done['counter']} puts were answered, and {versions} applied"


async def watched(driver: Driver, done: Progress, over: asyncio.Event) -> None:
    """Every change comes once, in order."""
    first = await driver.do("put", key="chat/watched/0", value="")
    watching = driver.begin("watch", prefix="chat/watched/", start_revision=first["revision"])
    expected = [(first["revision"], ["chat/watched/0"])]
    found = []
    for number in count(1):
        event = await watching.event()
        found.append((event["revision"], event["keys"]))
        done["watched"] += 1
        if over.is_set():
            break
        key = f"chat/watched/{number}"
        written = await driver.do("put", key=key, value=str(number))
        expected.append((written["revision"], [key]))
    await watching.stop()
    assert found == expected, f"expected {expected}, and not {found}"


async def lease(driver: Driver, _: Progress, over: asyncio.Event) -> None:
    """What is attached to a lease is there as long as it is held, and no longer."""
    holding = driver.begin("hold", ttl_s=TTL_S)
    held = await holding.event()
    await driver.do("put", key="chat/online", value="yes", lease_id=held["lease_id"])
    await over.wait()
    assert (await driver.do("get", key="chat/online"))["value"] == "yes"
    await holding.stop()
    while await driver.do("get", key="chat/online"):
        pass  # the lease ends behind the back of who gives it up


async def lock(driver: Driver, _: Progress, over: asyncio.Event) -> None:
    """The next one has a lock when the one before it gives it back, and a greater token."""
    first = driver.begin("lock", name="report", ttl_s=TTL_S)
    token = (await first.event())["fencing_token"]
    second = driver.begin("lock", name="report", ttl_s=TTL_S)
    await over.wait()
    assert second.events.empty()
    await first.stop()
    assert (await second.event())["fencing_token"] > token
    await second.stop()


async def until(holds: Callable[[], bool]) -> None:
    """Looks again and again."""
    while not holds():  # noqa: ASYNC110 - of many conditions, none of which has an event
        await asyncio.sleep(0.01)


async def repeats_what_was_not_answered(driver: Driver, cluster: LocalCluster) -> None:
    """A write that was applied, and whose answer is lost, is sent again and applied no second time."""
    leader = await asyncio.to_thread(cluster.leader)
    async with LossyLink(cluster.endpoint(leader)) as link:
        await connect(driver, cluster, endpoints=link.address)
        done, over = Progress(), asyncio.Event()
        async with asyncio.TaskGroup() as parts:
            parts.create_task(counter(driver, done, over))
            for _ in range(LOST_ANSWERS):
                await goes_on(done, "counter")
                await link.lose_an_answer()
            over.set()


async def is_taken_over(driver: Driver, cluster: LocalCluster) -> None:
    """The newest session of a device has it. What was not acknowledged comes there, and nothing else."""
    await connect(driver, cluster)
    await driver.do("register", user_id="eve", device_id="laptop")
    for number in range(3):
        await driver.do("send", sender_id="ann", user_id="eve", message_id=f"m{number}", text="hi")
    again = await driver.do("send", sender_id="ann", user_id="eve", message_id="m2", text="hi")
    assert again["duplicate"]
    here = driver.begin("receive", user_id="eve", device_id="laptop")
    got = [await here.event() for _ in range(3)]
    assert [each["message_id"] for each in got] == ["m0", "m1", "m2"]
    await driver.do("ack", of=here.number, seq=got[1]["seq"])
    there = driver.begin("receive", user_id="eve", device_id="laptop")
    assert [(await there.event())["message_id"] for _ in range(2)] == ["m0", "m2"]
    await refused(here.ended, "SESSION_SUPERSEDED", "no")
    for each in (got[0], got[2]):
        await driver.do("ack", of=there.number, seq=each["seq"])
    await there.stop()


async def gets_past_a_poison_message(driver: Driver, cluster: LocalCluster) -> None:
    """Each of 25 receivers hangs on its first message, until it leaves or the next one takes over. Only a
    worker that leaves counts a failure."""
    await connect(driver, cluster)
    for user, is_worker, leaves in (("worker", True, True), ("rival", True, False), ("person", False, True)):
        await driver.do("register", user_id=user, device_id="d")
        for name in ("poison", "healthy"):
            await driver.do("send", sender_id="ann", user_id=user, message_id=f"{name}-{user}", text=name)
        firsts, previous = set(), None
        for _ in range(25):
            if previous is not None and leaves:
                await previous.stop()
            receiver = driver.begin("receive", user_id=user, device_id="d", is_worker=is_worker)
            firsts.add((await receiver.event())["text"])
            if previous is not None and not leaves:
                await refused(previous.ended, "SESSION_SUPERSEDED", "no")
            previous = receiver
        await receiver.stop()
        assert firsts == ({"poison", "healthy"} if user == "worker" else {"poison"}), user


async def refused(ending: Awaitable[object], reason: str, applied: str) -> None:
    """Waits for a request, which has to fail so."""
    with pytest.raises(Refused) as failed:
        await ending
    assert (failed.value.reason, failed.value.applied) == (reason, applied), failed.value


async def says_whether_it_was_applied(driver: Driver, cluster: LocalCluster) -> None:
    """`no` where that is certain, and `unknown` where it is not."""
    await connect(driver, cluster, timeout_s=4)
    await refused(driver.do("put", key="chat/a", value="", lease_id=1), "LEASE_NOT_FOUND", "no")
    await refused(driver.do("put", key="chat/" + "a" * 481, value=""), "INVALID_ARGUMENT", "no")
    await driver.do("put", key="chat/a", value="before")
    leader = await asyncio.to_thread(cluster.leader)
    followers = [each for each in cluster.node_ids if each != leader]
    for each in followers:
        cluster.pause(each)
    try:
        with pytest.raises(Refused) as failed:
            await driver.do("put", key="chat/a", value="after")
        assert failed.value.applied == "unknown", failed.value
    finally:
        for each in followers:
            cluster.resume(each)
    # Nobody is there: nothing can have been applied.
    await driver.do("connect", endpoints=dead_endpoint(), timeout_s=1)
    with pytest.raises(Refused) as failed:
        await driver.do("put", key="chat/a", value="nowhere")
    assert failed.value.applied == "no", failed.value


async def has_its_rights_and_no_more(driver: Driver, cluster: LocalCluster) -> None:
    """Who calls is said by a token, on links that are encrypted. The cluster is secure, and asks."""
    await connect(driver, cluster)
    await driver.do("put", key="chat/1", value="hello")
    assert (await driver.do("get", key="chat/1"))["value"] == "hello"
    await refused(driver.do("put", key="other", value=""), "FORBIDDEN", "no")
    await connect(driver, cluster, token=cluster.service_token + "x")
    await refused(driver.do("put", key="chat/1", value=""), "CREDENTIALS_INVALID", "no")
    await connect(driver, cluster, token=None)
    await refused(driver.do("put", key="chat/1", value=""), "CREDENTIALS_MISSING", "no")
    await driver.do("connect", timeout_s=2, endpoints=cluster.endpoints)  # in plaintext: no node answers
    with pytest.raises(Refused) as failed:
        await driver.do("put", key="chat/1", value="")
    assert failed.value.applied == "no", failed.value


async def keeps_its_word(driver: Driver, cluster: LocalCluster) -> None:
    """What was told to be not applied is never done, also not for the sake of others in its batch."""
    await connect(driver, cluster, timeout_s=2)
    said: dict[str, str] = {}
    told, over = Progress(), asyncio.Event()

    async def put(key: str) -> None:
        try:
            await driver.do("put", key=key, value="")
            said[key] = "yes"
        except Refused as failed:
            said[key] = failed.applied
        told[said[key]] += 1

    async def load(puts: asyncio.TaskGroup) -> None:
        for number in count():
            if over.is_set():
                return
            puts.create_task(put(f"chat/word {number}"))
            await asyncio.sleep(PAUSE_S / 3)

    async with asyncio.TaskGroup() as puts:
        puts.create_task(load(puts))
        await until(lambda: told["yes"] >= PROGRESS)
        for node in cluster.node_ids:
            await asyncio.to_thread(cluster.kill, node)
        await until(lambda: told["no"] >= PROGRESS)
        await asyncio.gather(*(asyncio.to_thread(cluster.start, node) for node in cluster.node_ids))
        before = told["yes"]
        await until(lambda: told["yes"] >= before + PROGRESS)
        over.set()
    await connect(driver, cluster)
    refused = [key for key, word in said.items() if word == "no"]
    assert [key for key in refused if await driver.do("get", key=key)] == []


SCRIPTS = (
    repeats_what_was_not_answered,
    is_taken_over,
    says_whether_it_was_applied,
    keeps_its_word,
    has_its_rights_and_no_more,
)
