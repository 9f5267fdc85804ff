"""A write that is reported as not applied is never applied. Stories for `tests.sim.cells`."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable

import pytest

from kvraft.api import errors
from kvraft.api.errors import RequestError
from kvraft.api.reasons import Reason
from kvraft.internal.v1.command_pb2 import Command
from kvraft.machine.results import Answer, DoneResult, Failed, ListResult
from kvraft.node.cells.parts import Outcome
from kvraft.node.cells.router import RoutedParts, after_rerouting
from kvraft.node.writes.refusals import request_error
from kvraft.v1.pipeline_pb2 import PipelineError, PipelineRequest
from tests.sim.catching_seeds import search
from tests.sim.cells import library, outcomes
from tests.sim.cells.mutants import OUTCOME_MUTANTS, Mutant
from tests.sim.cells.simulation import run
from tests.sim.cells.site import STORY_S_MAX, ThreeCells, batch, on_three_cells, send, succeeded
from tests.sim.history import Violation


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


@pytest.mark.parametrize("cell_id", [0, 1])
@pytest.mark.parametrize(("step", "expected", "queue"), [("_due", "no", []), ("_finish", "unknown", ["1"])])
def test_a_failed_step_of_the_router_is_unknown_after_a_proposal(
    monkeypatch: pytest.MonkeyPatch, cell_id: int, step: str, expected: str, queue: list[str]
) -> None:
    def fail(*_: object) -> None:
        raise errors.diverged()

    async def story(site: ThreeCells) -> None:
        with monkeypatch.context() as patch:
            patch.setattr(RoutedParts, step, fail)
            outcome = await site.write(0, batch(send(site.user(cell_id), "1")))
        await asyncio.sleep(1)
        assert (applied(outcome), site.queue(site.user(cell_id))) == (expected, queue)

    on_three_cells(story)


def test_a_list_that_sharding_has_overtaken_keeps_its_applied_commands() -> None:
    done, moved, full = (
        Answer(1, each) for each in (DoneResult(), Failed(Reason.SHARD_MOVED), Failed(Reason.NO_SPACE))
    )
    first = Answer(1, ListResult((done, moved)))
    assert applied(after_rerouting(first, errors.no_space())) == "unknown"
    assert after_rerouting(first, Answer(1, ListResult((full, full)))).result.answers == (done, full)
    assert applied(after_rerouting(moved, errors.no_space())) == "no"


class RawPipeline:
    """A stream to cell 0, without a library."""

    def __init__(self, site: ThreeCells) -> None:
        self._requests = asyncio.Queue()
        self._stream = library.Stream(site.node(0), self._unsent())
        site.world.loop.call_later(STORY_S_MAX, self._stream.cancel)  # keeps its tasks alive until then

    async def _unsent(self) -> AsyncIterator[PipelineRequest]:
        while True:
            yield await self._requests.get()

    async def errors_of(self, *commands: Command, **fields: object) -> list[PipelineError]:
        listed = [
            {"put": {"key": each.put.key}} if each.HasField("put") else {"user_data": each.user_data}
            for each in commands
        ]
        writes = {"commands": listed, "allow_partial": True}
        self._requests.put_nowait(PipelineRequest(writes=writes | fields))
        return [each.error for each in (await self._stream.read()).results]


@pytest.mark.parametrize("fault", ["full_until_s", "overloaded_until_s"])
@pytest.mark.parametrize("has_put", [False, True])
def test_a_node_doubts_for_an_older_library_only_if_the_batch_is_a_retry(fault: str, has_put: bool) -> None:
    async def story(site: ThreeCells) -> None:
        async def error_in_cell_1(stream: RawPipeline, sequence: int, **fields: object) -> PipelineError:
            local = Command(put={"key": b"k"}) if has_put else send(site.user(0), str(sequence))
            commands = (local, send(site.user(1), str(sequence)))
            request_id = {"client_id": client_id, "sequence": sequence}
            return (await stream.errors_of(*commands, request_id=request_id, **fields))[1]

        older_than_client = RawPipeline(site)
        client_id = (await site.write(0, Command(register_client={}))).result.client_id
        assert not (await error_in_cell_1(RawPipeline(site), 1)).reason
        setattr(site.world.cells[1], fault, site.now_s() + 60)
        reopened = RawPipeline(site)
        assert (await error_in_cell_1(reopened, 1)).maybe_applied
        for error in (
            await error_in_cell_1(reopened, 2),
            await error_in_cell_1(older_than_client, 3),
            await error_in_cell_1(RawPipeline(site), 4, tracks_attempts=True),
            await error_in_cell_1(RawPipeline(site), 5),
        ):
            assert error.reason
            assert (error.maybe_applied, error.stored) == (False, False)
        assert site.queue(site.user(1)) == ["1"]

    on_three_cells(story)


def test_a_cell_stores_the_refusals_of_a_request_with_an_id_except_those_of_sends() -> None:
    async def story(site: ThreeCells) -> None:
        commands = (
            Command(user_data={"block_user": {"user_id": "nobody", "blocked_id": "ann"}}),
            send("nobody", "1"),
        )
        for request_id, expected in (({"idempotency_key": bytes(16)}, [True, False]), (None, [False, False])):
            found = await RawPipeline(site).errors_of(*commands, request_id=request_id, tracks_attempts=True)
            assert [each.reason for each in found] == ["USER_NOT_FOUND"] * 2
            assert [each.stored for each in found] == expected
            assert all(each.HasField("stored") for each in found)

    on_three_cells(story)


@pytest.mark.parametrize(("seed", "fault"), list(enumerate(outcomes.LASTING_FAULTS)))
def test_the_library_reports_true_outcomes_under_a_lasting_fault(seed: int, fault: str) -> None:
    result = run(seed, story=outcomes.story)
    if result.failure is not None:
        raise result.failure
    assert result.events[fault]
    assert all(result.events[f"library: applied {each}"] for each in ("yes", "no", "unknown"))


@pytest.mark.sampled
@pytest.mark.acceptance
@pytest.mark.parametrize("mutant", OUTCOME_MUTANTS, ids=lambda each: each.name)
def test_a_false_outcome_is_caught(mutant: Mutant, monkeypatch: pytest.MonkeyPatch) -> None:
    def is_caught(seed: int) -> bool:
        return isinstance(run(seed, story=outcomes.story).failure, Violation)

    mutant.inject(monkeypatch)
    assert search(f"outcomes: {mutant.name}", range(1, 41), is_caught)
