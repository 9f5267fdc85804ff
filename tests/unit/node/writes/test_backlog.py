"""Commands that do not fit in the window: their order, and when they are refused."""

from __future__ import annotations

import pytest

from kvraft.api import errors
from kvraft.api.errors import RequestError
from kvraft.machine.results import Answer, DeleteResult
from kvraft.node.settings import NodeSettings
from kvraft.node.writes.overload import Cause
from kvraft.node.writes.proposals import Proposals
from kvraft.node.writes.waiter import NO_DEADLINE_MS, Requester, Waiter, remote_requester, timeout_ms_of
from kvraft.raft.types import Term

GROUP_SEND = 16_000


class Caller(Requester):
    has_left = False

    def is_cancelled(self) -> bool:
        return self.has_left


class Node:
    """Its window is full, with the command "first"."""

    def __init__(self, **settings: int) -> None:
        self.proposals, self.now_ms = Proposals(NodeSettings(**settings), first_group_id=1), 0
        self.errors: dict[str, RequestError] = {}
        self.submit("first")
        self.groups = [self.proposals.take_group(Term(1), 0)]

    def submit(self, name, work=GROUP_SEND, *, by="app", timeout_ms=NO_DEADLINE_MS, stream=None) -> Caller:
        def on_answer(outcome) -> None:
            if isinstance(outcome, RequestError):
                self.errors[name] = outcome

        caller = Caller(by, min(NO_DEADLINE_MS, self.now_ms + timeout_ms))
        self.proposals.accept(Waiter(name.encode(), True, self.now_ms, on_answer, work, (), stream, caller))
        return caller

    def step(self, took_ms: int = 150) -> list[str]:
        """Applies what is pending, and returns what is proposed next."""
        began_ms, self.now_ms = self.now_ms, self.now_ms + took_ms
        for group in self.groups:
            self.proposals.applied(
                group.group_id, [Answer(1, DeleteResult(False, None))] * len(group.waiters)
            )
        self.proposals.advance(self.now_ms, began_ms, 0)
        self.proposals.expire(self.now_ms, 0)
        self.groups = []
        while self.proposals.has_waiting:
            self.groups.append(self.proposals.take_group(Term(1), self.now_ms))
        return [command.decode() for group in self.groups for command in group.commands]

    def drain(self) -> list[str]:
        proposed = []
        while self.proposals.in_flight:
            proposed += self.step()
        return proposed


@pytest.mark.parametrize("has_refused", [False, True])
def test_small_commands_go_first_and_clients_take_turns_under_overload(has_refused: bool) -> None:
    node = Node()
    if has_refused:
        node.submit("hopeless", by="third", timeout_ms=-1)
    for number in range(3):
        node.submit(f"campaign {number}")
    node.submit("other", by="other")
    node.submit("put", 1)
    expected = ["put", "campaign 0", "campaign 1", "campaign 2"]
    expected.insert(2 if has_refused else 4, "other")
    assert node.drain() == expected


def test_a_client_whose_commands_have_expired_keeps_its_share() -> None:
    node, served = Node(), []
    for number in range(400):
        node.submit(f"steady {number}", by="steady", timeout_ms=5_000)
        for client in range(4):
            if number < 5 or node.proposals.in_flight < 60:
                node.submit(f"other {number}", by=str(client))
        served += node.step()
    late = served[-100:]
    assert sum(each.startswith("steady") for each in late) >= 15


def test_a_withdrawn_call_limits_nobody() -> None:
    node = Node()
    node.submit("cancelled", timeout_ms=5_000).has_left = True
    node.step()
    for number in range(25):
        node.submit(str(number), timeout_ms=5_000)
    node.drain()
    assert list(node.errors) == ["cancelled"]


def test_a_small_command_does_not_overtake_its_stream() -> None:
    node = Node()
    node.submit("send", stream="phone")
    node.submit("logout", 1, stream="phone")
    node.submit("put", 1)
    assert node.drain() == ["put", "send", "logout"]


@pytest.mark.parametrize("later_ms", [800, 9_000, NO_DEADLINE_MS])
def test_a_stream_continues_in_order_behind_a_command_that_misses_its_deadline(later_ms: int) -> None:
    node = Node()
    for name, timeout_ms in (("a", 9_000), ("b", 9_000), ("c", 450), ("d", later_ms)):
        node.submit(name, stream="phone", timeout_ms=timeout_ms)
    node.submit("logout", 1, stream="phone", timeout_ms=later_ms)
    assert node.drain() == ["a", "b", "d", "logout"]
    assert {name: each.reason.name for name, each in node.errors.items()} == {"c": "OVERLOADED"}


@pytest.mark.parametrize("is_cancelled", [False, True])
def test_later_commands_of_a_stream_fail_with_one_that_may_be_sent_again(is_cancelled: bool) -> None:
    node = Node(queue_timeout_ms=100)
    for name in "ab":
        node.submit(name, stream="phone", timeout_ms=9_000)
    caller = node.submit("c", stream="phone", timeout_ms=2_000 if is_cancelled else NO_DEADLINE_MS)
    caller.has_left = is_cancelled
    node.submit("d", stream="phone", timeout_ms=9_000)
    node.submit("other", by="other", timeout_ms=9_000)
    assert sorted(node.drain()) == ["a", "b", "other"]
    assert {name: (each.reason.name, each.applied) for name, each in node.errors.items()} == {
        "c": ("OVERLOADED", "no"),
        "d": ("OVERLOADED", "no"),
    }


def test_a_cancelled_command_is_withdrawn() -> None:
    node = Node()
    node.submit("cancelled").has_left = True
    node.submit("wanted")
    assert node.drain() == ["wanted"]


def test_a_command_whose_deadline_passes_while_there_is_no_leader_is_not_proposed() -> None:
    node = Node()
    node.drain()
    node.submit("late", 1, timeout_ms=100)
    node.submit("patient", 1)
    assert node.proposals.take_group(Term(1), node.now_ms + 100).commands == (b"patient",)
    assert node.errors["late"].applied == "no"


def test_after_one_has_waited_in_vain_the_excess_is_refused_at_once_with_a_delay() -> None:
    node = Node()
    for number in range(30):
        node.submit(f"early {number}", timeout_ms=2_000)
    assert not node.errors
    while not node.errors:
        node.step()
    node.errors.clear()
    for number in range(30):
        node.submit(f"late {number}", timeout_ms=2_000)
    assert 15 <= len(node.errors) < 30
    assert all(200 <= each.retry_after_ms <= 2_000 for each in node.errors.values())
    node.submit("other", by="other", timeout_ms=2_000)
    assert "other" in node.drain()


def test_an_idle_node_does_not_refuse_for_an_old_latency() -> None:
    node = Node()
    node.submit("second")
    node.step(3_000)
    node.step(3_000)
    node.now_ms += 5_000
    node.submit("put", 1, timeout_ms=100)
    assert node.step(1) == ["put"]


def test_queued_commands_fail_as_not_applied_without_a_leader_or_on_shutdown() -> None:
    for end in (lambda each: each.expire(600, 600), lambda each: each.fail_waiting(errors.shutting_down())):
        node = Node()
        node.submit("queued")
        end(node.proposals)
        assert (node.errors["queued"].applied, node.errors["queued"].reason.action) == (
            "no",
            "repeat elsewhere",
        )


def test_one_pause_refuses_nothing_that_still_has_time() -> None:
    node = Node()
    node.drain()
    for number in range(20):
        node.submit(str(number), GROUP_SEND // 4, timeout_ms=5_000)
    node.step(0)
    first, *node.groups = node.groups
    assert node.groups, "several groups wait for the same pause"
    later, node.groups = node.groups, [first]
    node.step(3_000)
    node.groups = later + node.groups
    node.step(1)
    node.drain()
    assert not node.errors


def test_a_late_result_makes_an_idle_node_refuse_calls_that_are_about_to_expire() -> None:
    """A transport without shedding delivers them in order, each just before its deadline."""
    node = Node()
    node.drain()
    node.submit("late", timeout_ms=140)
    node.step(0)
    node.step(150)
    node.submit("expiring", timeout_ms=200)
    node.submit("fresh", timeout_ms=2_000)
    assert node.drain() == ["fresh"]


@pytest.mark.parametrize(
    ("timeout_ms", "queue_timeout_ms", "is_served"),
    [(500_000, 0, True), (500_000, 8_000, True), (NO_DEADLINE_MS, 0, True), (NO_DEADLINE_MS, 8_000, False)],
)
def test_a_burst_waits_as_long_as_its_caller_unless_it_has_no_deadline_and_the_queue_has_a_timeout(
    timeout_ms: int, queue_timeout_ms: int, is_served: bool
) -> None:
    node = Node(queue_timeout_ms=queue_timeout_ms)
    for number in range(250):
        node.submit(str(number), timeout_ms=timeout_ms)
    served = node.drain()
    assert (len(served) == 250, node.now_ms > 16_000) == (is_served, is_served)
    refusals = [(each.reason.name, each.applied) for each in node.errors.values()]
    assert refusals == [("OVERLOADED", "no")] * (250 - len(served))


def test_a_client_does_not_wait_for_all_of_another_clients_patient_burst() -> None:
    node = Node()
    for number in range(500):
        node.submit(str(number), timeout_ms=500_000)
    node.submit("other", by="other")
    while "other" not in node.step():
        assert node.now_ms < 5_000
    assert not node.errors


def test_a_call_without_a_deadline_has_none_in_another_cell() -> None:
    assert remote_requester(timeout_ms_of(Caller("app"), 5), 70).deadline_ms == NO_DEADLINE_MS
    assert remote_requester(timeout_ms_of(Caller("app", 500_005), 5), 70).deadline_ms == 500_070


def test_hopeless_calls_do_not_limit_the_patient_ones_of_their_connection() -> None:
    node = Node()
    node.submit("hopeless", timeout_ms=-1)
    for number in range(50):
        node.submit(str(number), timeout_ms=10_000)
    node.drain()
    assert list(node.errors) == ["hopeless"]
    assert node.proposals.overload.refusals == {Cause.DEADLINE: 1, Cause.MEMORY: 0}


def test_refusals_for_memory_are_counted_and_show_an_overload() -> None:
    node = Node(waiting_commands_max=2)
    for number in range(4):
        node.submit(str(number))
    node.step()
    assert node.proposals.overload.refusals == {Cause.DEADLINE: 0, Cause.MEMORY: 3}
    assert node.proposals.is_overloaded


def test_a_long_wait_within_the_deadline_shows_an_overload() -> None:
    node = Node()
    for number in range(250):
        node.submit(str(number), timeout_ms=500_000)
    while node.now_ms < 8_000:
        assert not node.proposals.is_overloaded
        node.step()
    assert node.proposals.is_overloaded
    node.drain()
    assert not node.errors
    assert not node.proposals.is_overloaded


def test_a_tick_examines_few_commands_of_a_long_queue_but_finds_the_late_ones(monkeypatch) -> None:
    node, examined = Node(), []
    callers = [node.submit(str(each), timeout_ms=100 if each == 2_000 else 60_000) for each in range(5_000)]
    callers[3_000].has_left = True
    monkeypatch.setattr(Caller, "is_cancelled", lambda caller: examined.append(caller) or caller.has_left)
    node.proposals.expire(100, 0)
    assert "2000" in node.errors
    assert len(examined) < 500
    for now_ms in range(200, 3_000, 100):
        node.proposals.expire(now_ms, 0)
    assert list(node.errors) == ["2000", "3000"]
