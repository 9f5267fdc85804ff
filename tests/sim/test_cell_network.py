"""Cells make progress while their links are cut or thin. `pytest -s` prints the bytes that they send."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from functools import partial
from types import SimpleNamespace

import pytest

from kvraft.api.errors import RequestError
from kvraft.api.reasons import Reason
from kvraft.api.shards import shard_of
from kvraft.internal.v1.cell_pb2 import CellCommand
from kvraft.internal.v1.cell_peer_pb2 import HandOverRequest, ReadRowsRequest, RejoinRequest, TunnelRequest
from kvraft.internal.v1.command_pb2 import Command
from kvraft.machine import keys
from kvraft.machine.cells import directory
from kvraft.machine.users.core import outbox
from kvraft.node.cells import batch_limit, courier, frames, host, mover
from kvraft.node.cells.retry import Retries
from kvraft.peers.cell_relay import Relay
from kvraft.rpc.cells import rejoins
from kvraft.rpc.cluster.cell_service import CellServicer
from kvraft.v1.message_pb2 import Message
from tests.sim.cells import progress
from tests.sim.cells.mutants import LINK_MUTANTS
from tests.sim.cells.network import address_of
from tests.sim.cells.simulation import run
from tests.sim.cells.site import ThreeCells, batch, on_three_cells, send, succeeded

ANN, BOB = ThreeCells.user(0), ThreeCells.user(1)
MBIT = 125_000
_LIMITS = [
    (module, name, getattr(module, name))
    for module, name in (
        (courier, "ENTRIES_MAX"),
        (courier, "CHANNEL_ENTRIES_MAX"),
        (frames, "WINDOW_ITEMS"),
        (mover, "CHUNK_ROWS"),
    )
]


def play(story: Callable, **options: object) -> None:
    """Runs a story with the production links and limits."""

    async def whole(site: ThreeCells) -> None:
        with pytest.MonkeyPatch.context() as patch:
            for each in _LIMITS:
                patch.setattr(*each)
            await story(site, **options)

    on_three_cells(whole, has_network=True)


async def within(seconds: int, condition: Callable[[], object]) -> None:
    for _ in range(10 * seconds):
        if condition():
            return
        await asyncio.sleep(0.1)
    raise AssertionError(f"no progress within {seconds} s")


async def tunnel_to_leader(site: ThreeCells):
    cells, first = site.node(0).cells, TunnelRequest(opening={"needs_leader": True})
    tunnel = await Retries(cells).run(partial(cells.links.tunnel, 1, first))
    tunnel.put(TunnelRequest(request=b"!"))
    assert (await tunnel.read()).response.decode() == address_of(site.node(1)) + "!"
    return tunnel


async def breaks_within(seconds: float, tunnel) -> None:
    with pytest.raises(RequestError):
        await asyncio.wait_for(tunnel.read(), seconds)
    tunnel.close()


def alarms(site: ThreeCells, cell_id: int = 0) -> list[str]:
    return [each.message for each in site.node(cell_id).cells.links.alarms(1)]


async def sends_during_a_partition(site: ThreeCells, source: int = 0, *, is_one_way: bool = False) -> None:
    network, sender_id = site.world.network, site.user(source)
    if is_one_way:
        network.block(source, site.node(1))
    else:
        network.separate(site.node(source), site.node(1))
    cut_s, ids = site.now_s(), [str(each) for each in range(17)]
    for each in ids:
        started_s = site.now_s()
        assert succeeded(await site.write(source, send(BOB, each, sender_id, keep_history=True)))
        assert site.now_s() < max(cut_s + 10, started_s + 0.5)
        await asyncio.sleep(1)
    assert site.queue(BOB) == ids
    await within(40, lambda: alarms(site, source))
    assert "cannot reach the leader of cell 1 at cell1:1" in alarms(site, source)[0]
    network.cut.clear()
    cells = site.node(source).cells
    await within(10, lambda: not alarms(site, source) and 1 in cells.frames.streams)
    assert (await cells.links.connect(1))[0] == address_of(site.node(1))


async def calls_for_the_leader(site: ThreeCells) -> None:
    cells, handed = site.node(0).cells, []
    site.world.network.separate(site.node(0), site.node(1))
    site.node(1).cells.reaction_events.hand_over = lambda _, ids: asyncio.sleep(0, handed.extend(ids))
    tunnel = await tunnel_to_leader(site)
    event = Message(event={}).SerializeToString()
    await cells.links.hand_over(1, HandOverRequest(message=event, member_ids=[BOB]))
    assert handed == [BOB]
    assert shard_of(BOB) in (await cells.links.rejoin(1, cells.links.addresses(1), RejoinRequest())).shards
    site.world.cells[1].elect(0.3)
    await breaks_within(1, tunnel)
    assert not (await tunnel_to_leader(site)).is_relayed


async def an_open_tunnel(site: ThreeCells) -> None:
    direct = await tunnel_to_leader(site)
    site.world.network.separate(site.node(0), site.node(1))
    await breaks_within(8, direct)
    relayed = await tunnel_to_leader(site)
    await asyncio.sleep(40)
    relayed.put(TunnelRequest(request=b"still open"))
    await relayed.read()
    site.world.network.cut.clear()
    await breaks_within(40, relayed)
    assert not (await tunnel_to_leader(site)).is_relayed


async def large_calls(site: ThreeCells) -> None:
    """A write, a read and a tunnel of 1 MB each take 8 s, and are sent once."""
    network, cells, value = site.world.network, site.node(1).cells, bytes(1_000_000)
    network.throttle(0, 1, MBIT)
    large = site.write(1, Command(put={"key": b"k", "value": value}))
    await asyncio.sleep(1)
    assert succeeded(await asyncio.wait_for(site.write(1, send(ANN, "small")), 1))
    assert succeeded(await large)
    wanted = ReadRowsRequest(ranges=[{"start": keys.KV, "end": keys.prefix_end(keys.KV), "limit": 9}])
    assert (await cells.read_rows(0, wanted)).ByteSize() > len(value)
    await cells.links.tunnel(0, TunnelRequest(request=value))
    assert network.links[0, 1].sent_bytes + network.links[1, 0].sent_bytes < 3.3 * len(value)


async def create_group(site: ThreeCells) -> None:
    await site.apply(0, create_group={"group": {"group_id": "team"}, "owner_id": ANN, "member_ids": [BOB]})
    await asyncio.sleep(1)


def to_group(number: int, size_bytes: int) -> Command:
    message = {"message_id": str(number), "sender_id": ANN, "group_id": "team", "content_type": 1}
    return Command(user_data={"send_message": {"message": message | {"payload": bytes(size_bytes)}}})


async def drained(site: ThreeCells, seconds: int, count: int, size_bytes: int) -> float:
    """Returns the bytes that crossed the link for each byte of payload."""
    started_s = site.now_s()
    await within(seconds, lambda: not next(outbox.waiting(site.node(0).state), None))
    assert [each for each in site.queue(BOB) if each.isdigit()] == [str(each) for each in range(count)]
    ratio = site.world.network.links[0, 1].sent_bytes / (count * size_bytes)
    print(f"{ratio:.2f} times the payload, drained in {site.now_s() - started_s:.1f} s")
    return ratio


async def a_backlog(
    site: ThreeCells, count: int = 200, rate: int = MBIT, *, is_bloated: bool = False
) -> None:
    """The link was fast before, so the first batches have the full size."""
    await create_group(site)
    site.node(0).cells.batch_limit(1).size_bytes = batch_limit.BYTES_MAX
    site.world.network.throttle(0, 1, rate, is_bloated=is_bloated)
    size_bytes = 2_000_000 // count
    for first in range(0, count, 50):
        await site.write(0, batch(*(to_group(first + each, size_bytes) for each in range(50))))
    assert await drained(site, 3 * 2_000_000 // rate, count, size_bytes) <= 3


async def a_backlog_behind_one_queue(site: ThreeCells) -> None:
    await a_backlog(site, is_bloated=True)


async def refused_for_10_s(site: ThreeCells) -> None:
    site.world.network.links[0, 1].sent_bytes = 0
    for number in range(80):
        assert succeeded(await site.write(0, to_group(number, 1_000)))
        await asyncio.sleep(0.1)
    assert await drained(site, 3, 80, 1_000) <= 3


async def a_missed_release(site: ThreeCells) -> None:
    await create_group(site)
    await host.apply(site.node(0).cells, 1, CellCommand(hold={"hold_id": 1, "duration_ms": 10_000}))
    await refused_for_10_s(site)


async def a_full_cell(site: ThreeCells) -> None:
    await create_group(site)
    site.world.cells[1].full_until_s = site.now_s() + 10
    await refused_for_10_s(site)


async def a_move_with_broken_connections(site: ThreeCells) -> None:
    """The copy takes 16 s or more, and all connections break every 10 s."""
    network, home = site.world.network, site.node(0)
    for number in range(20):
        command = send(ANN, str(number))
        command.user_data.send_message.message.payload = site.world.chance.randbytes(50_000)
        await site.write(0, command)
    network.throttle(0, 1, MBIT / 2)
    move = {"first_shard": shard_of(ANN), "shard_count": 1, "destination": 1}
    await host.apply(home.cells, 0, CellCommand(change_map={"begin": move}))
    for seconds in (5, 15, 25, 35):
        site.world.loop.call_later(seconds, network.break_connections)
    await within(40, lambda: not directory.read(home.state).moves)
    assert directory.read(home.state).owners[shard_of(ANN)] == 1
    assert len(site.queue(ANN)) == 20


@pytest.mark.parametrize("story", [*LINK_MUTANTS, "a_backlog"])
def test_cells_make_progress_under_network_faults(story: str) -> None:
    play(globals()[story])


@pytest.mark.sampled
@pytest.mark.parametrize("story", LINK_MUTANTS)
def test_cell_network_mutant_is_caught(story: str, monkeypatch: pytest.MonkeyPatch) -> None:
    LINK_MUTANTS[story].inject(monkeypatch)
    with pytest.raises((AssertionError, RequestError, TimeoutError)):
        play(globals()[story])


@pytest.mark.parametrize(("source", "is_one_way"), [(2, False), (0, True), (2, True)])
def test_sends_pass_a_partition_in_either_direction(source: int, is_one_way: bool) -> None:
    play(sends_during_a_partition, source=source, is_one_way=is_one_way)


@pytest.mark.release(covered_by="test_cells_make_progress_under_network_faults")
@pytest.mark.parametrize("is_bloated", [False, True])
@pytest.mark.parametrize("rate", [MBIT // 4, MBIT])
def test_2000_messages_drain_with_at_most_3_times_their_bytes(rate: int, is_bloated: bool) -> None:
    play(a_backlog, count=2_000, rate=rate, is_bloated=is_bloated)


def test_a_follower_relays_nothing_for_another_cluster() -> None:
    async def story(site: ThreeCells) -> None:
        links = site.node(0).cells.links
        envelope = links.envelope(1)
        envelope.secret, envelope.may_relay = b"other", True
        tunnel = links.open_tunnel(
            1, "cell1:2", TunnelRequest(opening={"envelope": envelope, "needs_leader": True})
        )
        response = await links.call_node("cell1:2", "HandOver", HandOverRequest(envelope=envelope))
        for each in (await tunnel.read(), response):
            assert each.reply.error.reason == Reason.CELL_CHANGE_REFUSED.name
        assert site.world.network.links[1, 1].sent_bytes == 0

    play(story)


def make_unhealthy(node):
    node.health.refusal = RequestError(Reason.NO_LEADER, "this node has a stalled disk")
    return node


def test_an_unhealthy_node_lets_its_writers_fail_over_at_once() -> None:
    async def story(site: ThreeCells) -> None:
        node, outcomes = make_unhealthy(site.world.cells[1].nodes[1]), []
        node.write(send(BOB, "1").SerializeToString(), outcomes.append)
        await within(1, lambda: outcomes)
        assert (outcomes[0].reason, outcomes[0].applied) == (Reason.NO_LEADER, "no")

    play(story)


def test_an_unhealthy_node_does_not_take_its_cell_for_lost() -> None:
    async def story(site: ThreeCells) -> None:
        with pytest.raises(RequestError, match="stalled disk"):
            await rejoins._check_is_lost(make_unhealthy(site.world.cells[1].nodes[1]).cells, 1)

    play(story)


def test_an_unhealthy_node_lists_its_cell_as_unavailable_only_without_a_leader() -> None:
    async def story(site: ThreeCells) -> None:
        headers = SimpleNamespace(at=lambda _: None)
        home, other = (CellServicer(make_unhealthy(each.nodes[1]), headers) for each in site.world.cells[:2])
        with pytest.raises(RequestError, match="stalled disk"):
            await other.ListCells(None, None)
        site.world.cells[0].elect(100)
        assert [bool(each.error) for each in (await home.ListCells(None, None)).cells] == [True, False, False]

    play(story)


def test_tunnels_leave_an_unhealthy_follower() -> None:
    async def story(site: ThreeCells) -> None:
        cells, follower = site.node(0).cells, make_unhealthy(site.world.cells[1].nodes[1])
        cells.links.introduce(1, [address_of(follower), address_of(site.node(1))])
        tunnel = await Retries(cells).run(partial(cells.links.tunnel, 1, TunnelRequest()))
        tunnel.put(TunnelRequest())
        assert (await tunnel.read()).response.decode() == address_of(site.node(1))

    play(story)


def test_sends_pass_a_follower_of_an_earlier_release(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(Relay, "takes", lambda *_: False)
    play(sends_during_a_partition)


@pytest.mark.parametrize("event", ["an election", "an outage"])
def test_partition_alarm_clears_when_no_follower_names_that_leader(event: str) -> None:
    async def story(site: ThreeCells) -> None:
        site.world.network.separate(site.node(0), site.node(1))
        await within(60, lambda: alarms(site))
        site.world.cells[1].elect(0.3 if event == "an election" else 100)
        await within(15, lambda: not alarms(site))

    play(story)


@pytest.mark.parametrize(
    "seed", [1, *(pytest.param(each, marks=pytest.mark.nightly) for each in range(2, 21))]
)
def test_the_invariants_hold_under_lasting_faults(seed: int) -> None:
    if (failure := run(seed, story=progress.story).failure) is not None:
        raise failure
