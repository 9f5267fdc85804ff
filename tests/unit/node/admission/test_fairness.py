"""One user's expensive writes wait their turn, keep their order, and are never refused."""

from __future__ import annotations

import asyncio

import pytest

from kvraft.api import errors
from kvraft.api.limits import MEMBERS_MAX
from kvraft.internal.v1.command_pb2 import Command
from kvraft.machine.caller import Caller
from kvraft.machine.results import Answer, DoneResult
from kvraft.machine.send_result import accepted
from kvraft.machine.work import RECIPIENT_WORK
from kvraft.node.admission.submissions import AT_ONCE, Submission, Submissions
from kvraft.node.cells.parts import ListOptions, Order, Outcome
from tests.support.fakes.skipping_loop import SkippingLoop

EXPENSIVE_S, CHEAP_S = 0.048, 0.001
BURST = 6
"""So many expensive writes pass at once."""


def to(group_id: str, message_id: str = "") -> bytes:
    message = {"group_id": group_id, "message_id": message_id}
    return Command(user_data={"send_message": {"message": message}}).SerializeToString()


TO_REMOTE_GROUP, LOST = to("far"), to("team", "lost")


class Cell:
    """Applies one command at a time, in the order in which they were proposed."""

    def __init__(self) -> None:
        self.loop, self.submissions = asyncio.get_running_loop(), Submissions(self, 1 << 30)
        self.applied: list[bytes] = []
        self._free_s = 0.0

    def propose(self, command: bytes, *, work: int, on_outcome, **_: object) -> None:
        if command == LOST:
            self.loop.call_later(CHEAP_S, on_outcome, errors.overloaded("the leader is busy"), {})
            return
        if command == b"unavailable":
            self.loop.call_later(4, on_outcome, errors.no_leader(4_000), {})
            return
        is_expensive = work or command == TO_REMOTE_GROUP
        self._free_s = max(self._free_s, self.loop.time()) + (EXPENSIVE_S if is_expensive else CHEAP_S)
        self.loop.call_at(self._free_s, self._apply, command, on_outcome)

    def _apply(self, command: bytes, on_outcome) -> None:
        self.applied.append(command)
        result = DoneResult()
        if command == TO_REMOTE_GROUP:
            result = accepted(0, len(self.applied), 0, queued_devices=60)
            result.add_pending_members(MEMBERS_MAX - 60)
        on_outcome(Answer(len(self.applied), result), {})

    def gather(self) -> None:
        """There are no turns."""

    def write(
        self,
        caller: str,
        command: bytes,
        *,
        is_expensive: bool = False,
        device: Order | None = None,
        credentials=None,
    ) -> asyncio.Future[Outcome]:
        done = self.loop.create_future()

        class Write(Submission):
            def is_cancelled(self) -> bool:
                return done.cancelled()

        write = Write(
            "gateway", Caller(caller), (), lambda _, outcomes, __: done.done() or done.set_result(outcomes[0])
        )
        write.command, write.work = command, MEMBERS_MAX * RECIPIENT_WORK * is_expensive
        write.options, write.credentials = ListOptions(device), credentials
        self.submissions.submit(write, AT_ONCE)
        return done

    async def flood(self, caller: str, count: int, in_flight: int = 8) -> list[float]:
        """Returns how long each write has taken."""
        numbers, found = iter(range(count)), []

        async def write() -> None:
            for number in numbers:
                began_s = self.loop.time()
                await self.write(caller, b"%d" % number, is_expensive=True)
                found.append(self.loop.time() - began_s)

        await asyncio.gather(*(write() for _ in range(in_flight)))
        return found

    def use_up_burst(self, count: int = BURST) -> asyncio.Future[list[Outcome]]:
        return asyncio.gather(*(self.write("user:eve", b"burst", is_expensive=True) for _ in range(count)))

    async def waits_s(self, count: int) -> list[float]:
        found = []
        for _ in range(count):
            await asyncio.sleep(0.037)
            began_s = self.loop.time()
            await self.write("user:ann", b"ann")
            found.append(self.loop.time() - began_s)
        return sorted(found)


def run(story) -> None:
    with asyncio.Runner(loop_factory=SkippingLoop) as runner:
        runner.run(story())


def test_most_writes_of_others_do_not_wait_and_the_flood_is_applied_in_order() -> None:
    async def story() -> None:
        cell = Cell()
        flood = asyncio.create_task(cell.flood("user:eve", 200))
        waits_s = await cell.waits_s(200)
        assert waits_s[100] == pytest.approx(CHEAP_S, abs=1e-4)
        assert waits_s[-10] < EXPENSIVE_S + 2 * CHEAP_S
        assert waits_s[-1] < 1
        await flood
        assert [each for each in cell.applied if each != b"ann"] == [b"%d" % n for n in range(200)]
        await asyncio.sleep(10)
        assert cell.submissions._lanes.by_user == {}

    run(story)


@pytest.mark.parametrize(
    ("caller", "count", "is_alone"),
    [("user:eve", 200, True), ("user:eve", 5, False), ("backend", 50, False)],
    ids=["alone", "a few", "a service"],
)
def test_lone_light_and_service_writers_are_not_paced(caller: str, count: int, is_alone: bool) -> None:
    async def story() -> None:
        cell = Cell()
        began_s, others = cell.loop.time(), asyncio.create_task(cell.waits_s(0 if is_alone else 100))
        await cell.flood(caller, count)
        assert cell.loop.time() - began_s < 1.1 * count * EXPENSIVE_S
        others.cancel()

    run(story)


def test_a_cheap_write_follows_its_devices_earlier_ones_and_a_cancelled_one_is_dropped() -> None:
    async def story() -> None:
        cell, phone = Cell(), Order()
        flood = cell.use_up_burst()
        names = {b"first": True, b"given up": True, b"second": True, b"cheap": False, b"third": True}
        writes = [
            cell.write("user:eve", name, is_expensive=each, device=phone) for name, each in names.items()
        ]
        writes.pop(1).cancel()
        await asyncio.gather(flood, *writes)
        assert cell.applied[BURST:] == [b"first", b"second", b"cheap", b"third"]

    run(story)


def test_a_logout_from_another_device_overtakes_a_flood_and_ends_it() -> None:
    async def story() -> None:
        cell, stolen = Cell(), Order()

        class Token:
            def is_lapsed(self) -> bool:
                return b"logout" in cell.applied

        flood = [
            cell.write("user:ann", to("spam"), is_expensive=True, device=stolen, credentials=Token())
            for _ in range(50)
        ]
        await cell.write("user:ann", b"logout")
        outcomes = await asyncio.gather(*flood)
        assert cell.applied.index(b"logout") <= BURST
        assert (spam := cell.applied.count(to("spam"))) < 2 * BURST  # all were proposed before it was applied
        assert {each.applied for each in outcomes[spam:]} == {"no"}

    run(story)


def test_a_failed_write_stops_only_the_held_ones_of_its_device_to_the_same_group() -> None:
    async def story() -> None:
        cell, phone = Cell(), Order()
        burst, commands = cell.use_up_burst(BURST - 1), (LOST, to("team", "next"), to("club"))
        writes = [cell.write("user:eve", each, is_expensive=True, device=phone) for each in commands]
        writes.append(cell.write("user:eve", to("team", "tablet"), is_expensive=True, device=Order()))
        assert [each.applied for each in (await asyncio.gather(*writes))[:2]] == ["no", "no"]
        await burst
        assert cell.applied[BURST - 1 :] == [to("club"), to("team", "tablet")]

    run(story)


def test_no_write_waits_until_the_default_timeout() -> None:
    async def story() -> None:
        cell = Cell()
        others = asyncio.create_task(cell.waits_s(500))
        assert max(await cell.flood("user:eve", 200, in_flight=50)) < 5
        others.cancel()

    run(story)


def test_users_own_cheap_writes_do_not_trigger_pacing() -> None:
    async def story() -> None:
        cell = Cell()
        began_s = cell.loop.time()
        for _ in range(50):
            writes = [cell.write("user:eve", b"", is_expensive=each) for each in (True, False, True)]
            await asyncio.gather(*writes)
            await cell.write("user:eve", b"")
        assert cell.loop.time() - began_s < 1.1 * 100 * (EXPENSIVE_S + CHEAP_S)

    run(story)


def test_a_group_in_another_cell_is_paced_once_a_result_has_shown_its_size() -> None:
    async def story() -> None:
        cell = Cell()

        async def flood() -> None:
            while True:
                await cell.write("user:eve", TO_REMOTE_GROUP)

        floods = [asyncio.create_task(flood()) for _ in range(8)]
        assert (await cell.waits_s(200))[100] == pytest.approx(CHEAP_S, abs=1e-4)
        assert cell.applied.count(TO_REMOTE_GROUP) > 30
        for each in floods:
            each.cancel()

    run(story)


def test_an_unavailable_cell_neither_delays_nor_charges_other_writes() -> None:
    async def story() -> None:
        cell, phone = Cell(), Order()
        failing = cell.write("user:eve", b"unavailable", is_expensive=True, device=phone)
        for _ in ("while it waits", "after it has failed"):
            began_s = cell.loop.time()
            await cell.write("user:eve", b"other group", is_expensive=True, device=phone)
            await cell.write("user:eve", b"direct", device=phone)
            assert cell.loop.time() - began_s == pytest.approx(EXPENSIVE_S + CHEAP_S, abs=1e-4)
            await failing

    run(story)
