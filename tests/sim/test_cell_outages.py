"""A call fails or waits only if it needs the unavailable cell itself. Stories for `tests.sim.cells`."""

from __future__ import annotations

import asyncio

import pytest

from kvraft.api.errors import RequestError
from kvraft.api.reasons import Reason
from kvraft.internal.v1.command_pb2 import Command
from kvraft.machine.users.accounts import sessions
from kvraft.machine.users.core.rows import find_user
from kvraft.node.cells import router
from kvraft.node.cells.parts import ListOptions, Order
from kvraft.node.cells.retry import PATIENCE_S
from kvraft.node.writes.refusals import request_error
from kvraft.rpc.users.delivery import message_service
from tests.sim.cells import mutants
from tests.sim.cells.sessions import GATEWAY_TTL_MS
from tests.sim.cells.site import ThreeCells, batch, on_three_cells, send, succeeded

PROMPT_S = 0.5
PUT = Command(put={"key": b"k", "value": b"v"})


async def needing(site: ThreeCells, what: str) -> tuple[int, Command]:
    """Returns a cell, and a command that needs it. All commands but two belong to a user of cell 1."""
    reader = site.user(1)
    if what == "a key":
        return 0, PUT
    if what == "a lease":
        lease = await site.write(0, Command(grant_lease={"ttl_ms": 60_000}))
        session = {"user_id": reader, "device_id": "phone", "lease_id": lease.result.lease_id}
        return 0, Command(user_data={"open_session": session})
    if what == "a recipient":
        return 2, send(site.user(2), "lost")
    await site.move("team", 2)
    await site.apply(
        2, create_group={"group": {"group_id": "team"}, "owner_id": site.user(2), "member_ids": [reader]}
    )
    message = {"message_id": "g", "sender_id": site.user(2), "group_id": "team", "content_type": 1}
    await site.apply(2, send_message={"message": message, "keep_history": True})
    await asyncio.sleep(1)
    return 2, Command(
        user_data={"mark_read": {"user_id": reader, "group_id": "team", "through_revision": 1 << 40}}
    )


each_need = pytest.mark.parametrize("what", ["a key", "a lease", "a recipient", "a group's history"])


@each_need
@pytest.mark.parametrize("request_id", [{}, {"idempotency_key": bytes(16)}], ids=["without ID", "keyed"])
def test_a_call_fails_only_if_it_needs_the_unavailable_cell_itself(what: str, request_id: dict) -> None:
    async def story(site: ThreeCells) -> None:
        down, command = await needing(site, what)
        site.hang(down, 60)
        user_id = site.user(1)
        done = site.write(1, batch(send(user_id, "1"), command, send(user_id, "2"), **request_id))
        await asyncio.sleep(PROMPT_S + (1 if request_id else 0))  # the key's cell may be the one that hangs
        assert site.queue(user_id)[-2:] == ["1", "2"]
        assert list(map(succeeded, (await done).result.answers)) == [True, False, True]

        await asyncio.sleep(PATIENCE_S)
        started_s = site.now_s()
        first, failed = (await site.write(1, batch(send(user_id, "3"), command))).result.answers
        assert succeeded(first)
        assert (failed.result.reason, failed.result.metadata) == (Reason.NO_LEADER, (("cell_id", str(down)),))
        assert str(request_error(failed.result)).startswith(f"cell {down} is unavailable;")
        assert site.now_s() - started_s < PROMPT_S

    on_three_cells(story)


@each_need
@pytest.mark.parametrize("is_unordered", [False, True])
def test_results_are_reported_while_another_command_waits(what: str, is_unordered: bool) -> None:
    async def story(site: ThreeCells) -> None:
        down, command = await needing(site, what)
        site.hang(down, 2)
        reports = []
        options = ListOptions(is_unordered=is_unordered, on_progress=reports.append)
        done = site.write(1, batch(command, send(site.user(1), "1")), options=options)
        await asyncio.sleep(PROMPT_S)
        assert reports[-1][0] is None
        assert succeeded(reports[-1][1])
        waited = (await done).result.answers[0]
        assert succeeded(waited) or (what == "a key" and waited.result.reason is Reason.OUTCOME_UNKNOWN)

    on_three_cells(story)


@pytest.mark.parametrize("down", ["the recipient's cell", "the sender's cell"])
def test_the_sends_of_a_stream_keep_their_order_across_an_outage(down: str) -> None:
    async def story(site: ThreeCells) -> None:
        options, user_id, other_id = ListOptions(order=Order()), site.user(1), site.user(0)
        payloads = [
            {"user_id": each, "device_id": "phone", "payload": b"x"} for each in (user_id, site.user(2))
        ]
        site.hang(1 if down == "the recipient's cell" else 2, 2)
        writes = [
            site.write(0, batch(send(user_id, "0", site.user(2), device_payloads=payloads)), options=options)
        ]
        for number in range(1, 30):
            await asyncio.sleep(0.1)
            commands = send(user_id, str(number)), send(other_id, str(number))
            writes.append(site.write(0, batch(*commands), options=options))
            assert len(site.queue(other_id)) >= number - 2
        for answer in await asyncio.gather(*writes):
            assert all(map(succeeded, answer.result.answers)), answer
        assert site.queue(user_id) == [str(number) for number in range(30)]

    on_three_cells(story)


def test_reads_of_a_cell_that_is_down_fail_at_once_until_it_returns() -> None:
    async def story(site: ThreeCells) -> None:
        async def read() -> object:
            return await site.node(0).cells.read(lambda state: find_user(state, site.user(2)))

        site.hang(2, 10)
        with pytest.raises(RequestError):
            await read()
        await asyncio.sleep(2)
        started_s = site.now_s()
        with pytest.raises(RequestError, match="cell 2 has been unavailable"):
            await read()
        assert site.now_s() == started_s
        await asyncio.sleep(5)
        assert await read() is not None

    on_three_cells(story)


def test_a_send_that_overtakes_is_detected(monkeypatch: pytest.MonkeyPatch) -> None:
    mutants.SENDS_OVERTAKE.inject(monkeypatch)
    with pytest.raises(AssertionError):
        test_the_sends_of_a_stream_keep_their_order_across_an_outage("the sender's cell")


def test_a_list_that_stalls_is_detected(monkeypatch: pytest.MonkeyPatch) -> None:
    mutants.LISTS_STALL.inject(monkeypatch)
    with pytest.raises(AssertionError):
        test_a_call_fails_only_if_it_needs_the_unavailable_cell_itself("a lease", {})


def test_a_batch_of_sends_reports_each_result_before_a_client_gives_up() -> None:
    async def story(site: ThreeCells) -> None:
        site.hang(2, 30)
        began_s, commands = site.now_s(), (send(site.user(2), "1"), send(site.user(1), "1"))
        outcome = await site.write(0, batch(*commands), options=message_service._BATCH_OPTIONS)
        assert site.now_s() - began_s < 2  # the first attempt gets half of a timeout of 4 to 5 s
        failed, sent = outcome.result.answers
        assert (failed.result.reason, succeeded(sent)) == (Reason.OUTCOME_UNKNOWN, True)

    on_three_cells(story)


def test_a_slow_batch_of_sends_is_completed_while_it_makes_progress(monkeypatch: pytest.MonkeyPatch) -> None:
    async def story(site: ThreeCells) -> None:
        node = site.node(0).cells
        propose = node.propose

        async def slowly(*arguments, **options):
            await asyncio.sleep(1)
            return await propose(*arguments, **options)

        node.propose = slowly
        monkeypatch.setattr(router, "LIST_BYTES_MAX", 1)
        commands = [send(site.user(1), name) for name in "1234"]
        outcome = await site.write(0, batch(*commands), options=message_service._BATCH_OPTIONS)
        assert all(map(succeeded, outcome.result.answers)), outcome
        assert site.queue(site.user(1)) == list("1234")

    on_three_cells(story)


@pytest.mark.parametrize("down", [0, 1], ids=["cell 0", "its own cell"])
def test_a_gateway_that_renews_keeps_its_sessions_through_an_outage(down: int) -> None:
    async def story(site: ThreeCells) -> None:
        hello = {"user_id": site.user(1), "device_id": "phone", "lease_id": 1 << 52}
        session = (await site.apply(1, connect_device=hello)).result.response.session
        site.world.cells[down].elect(30)
        for _ in range(40):
            await asyncio.sleep(1)
            await site.write(1, Command(user_data={"renew_gateway_lease": {"lease_id": 1 << 52}}))
        assert sessions.find(site.node(1).state, site.user(1), "phone") == session
        site.world.cells[0].elect(30)
        await asyncio.sleep(GATEWAY_TTL_MS / 1_000 + 1)
        assert sessions.find(site.node(1).state, site.user(1), "phone") is None, "it expires without cell 0"

    on_three_cells(story)
