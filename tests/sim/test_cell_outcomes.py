"""A write that is reported as not applied is never applied. Stories for `tests.sim.cells`."""

from __future__ import annotations

import asyncio
from collections.abc import Callable

import pytest

from kvraft.api import errors
from kvraft.api.errors import RequestError
from kvraft.api.reasons import Reason
from kvraft.internal.v1.command_pb2 import Command
from kvraft.machine.results import Answer, Failed, ListResult
from kvraft.node.cells.parts import Outcome
from kvraft.node.writes.refusals import request_error
from tests.sim.cells.site import ThreeCells, batch, on_three_cells, send, succeeded


def applied(outcome: Outcome) -> str:
    """Returns what the caller of a failed command is told."""
    return (outcome if isinstance(outcome, RequestError) else request_error(outcome.result)).applied


def intercept(site: ThreeCells, cell_id: int, part: bytes, handle: Callable[[bytes], Outcome]) -> None:
    """Lets `handle` decide the outcome of a cell's next proposal that contains `part`."""
    nodes = site.world.cells[cell_id].nodes

    def submit(command: bytes, *, on_answer: Callable, **options: object) -> None:
        if part not in command:
            type(nodes[0]).submit(site.node(cell_id), command, on_answer=on_answer, **options)
            return
        for node in nodes:
            del node.submit
        site.world.loop.call_soon(on_answer, handle(command))

    for node in nodes:
        node.submit = submit


@pytest.mark.parametrize("is_listed", [False, True])
def test_a_refused_send_stays_unknown_while_its_first_attempt_is_in_flight(is_listed: bool) -> None:
    async def story(site: ThreeCells) -> None:
        def delay(command: bytes) -> Outcome:
            site.world.loop.call_later(3, site.world.cells[1].commit, command)
            return errors.outcome_unknown("no response")

        await site.move("newcomer", 1)
        intercept(site, 1, b"early", delay)
        command = send("newcomer", "early")
        outcome = await site.write(0, batch(command) if is_listed else command)
        await site.apply(1, register_device={"user_id": "newcomer", "device_id": "phone"})
        await asyncio.sleep(3)
        assert site.queue("newcomer") == ["early"]
        assert isinstance(outcome, RequestError)
        assert outcome.applied == "unknown"

    on_three_cells(story)


@pytest.mark.parametrize("is_listed", [False, True])
def test_a_put_stays_unknown_if_its_client_expires_before_the_retry(is_listed: bool) -> None:
    """After UNKNOWN_CLIENT, a library would apply it again under a new ID."""

    async def story(site: ThreeCells) -> None:
        def lose_response(command: bytes) -> Outcome:
            home = site.world.cells[0]
            assert succeeded(home.commit(command))
            home.commit(Command(unregister_client={"client_id": client_id}).SerializeToString())
            return errors.outcome_unknown("no response")

        client_id = (await site.write(0, Command(register_client={}))).result.client_id
        intercept(site, 0, b"balance", lose_response)
        put = Command(put={"key": b"balance"})
        command = batch(put) if is_listed else put
        command.client_id, command.sequence = client_id, 1
        assert applied(await site.write(1, command)) == "unknown"

    on_three_cells(story)


def test_a_command_of_a_list_keeps_its_unknown_outcome_whatever_the_reason() -> None:
    async def story(site: ThreeCells) -> None:
        intercept(site, 1, b"tablet", lambda _: errors.diverged().in_doubt())
        register = Command(user_data={"register_device": {"user_id": site.user(1), "device_id": "tablet"}})
        failed, sent = (await site.write(0, batch(register, send(site.user(0), "1")))).result.answers
        assert succeeded(sent)
        assert applied(failed) == "unknown"

    on_three_cells(story)


def test_an_acknowledgement_that_only_one_cell_refuses_is_unknown() -> None:
    async def story(site: ThreeCells) -> None:
        refusal = Answer(1, Failed(Reason.SUBSCRIPTION_NOT_FOUND))
        intercept(site, 1, site.user(1).encode(), lambda _: Answer(1, ListResult((refusal,))))
        results = [{"user_id": site.user(cell), "device_id": "phone", "lease_revision": 1} for cell in (1, 2)]
        outcome = await site.write(0, Command(user_data={"acknowledge_push_entries": {"results": results}}))
        assert applied(outcome) == "unknown"

    on_three_cells(story)
