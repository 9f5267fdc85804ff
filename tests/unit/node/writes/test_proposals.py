"""What becomes of a command: answered, certainly not applied, or unknown - and never two of them."""

from __future__ import annotations

import pytest

from kvraft.api.errors import RequestError
from kvraft.api.reasons import Reason
from kvraft.machine.results import Answer, DeleteResult
from kvraft.node.settings import NodeSettings
from kvraft.node.writes.proposals import LOSS_SUSPECTED_MS, Proposals
from kvraft.node.writes.waiter import Waiter
from kvraft.raft.types import NodeId, Term

SETTINGS = NodeSettings(
    admission_timeout_ms=2_000,
    leaderless_timeout_ms=600,
    outcome_timeout_ms=5_000,
    waiting_commands_max=5,
    waiting_bytes_max=1_000,
    batch_bytes_max=100,
)
T1, T2 = Term(1), Term(2)


class Client:
    """Submits commands and keeps what it is told, in order."""

    def __init__(self) -> None:
        self.proposals = Proposals(SETTINGS, first_group_id=(1 << 64) - 1)
        self.told: list[tuple[bytes, object]] = []

    def submit(self, command: bytes, *, grows_state: bool = True, now_ms: int = 0) -> None:
        def on_answer(answer: Answer | RequestError) -> None:
            self.told.append((command, answer.reason if isinstance(answer, RequestError) else answer))

        self.proposals.accept(Waiter(command, grows_state, now_ms, on_answer))


@pytest.fixture
def client() -> Client:
    return Client()


def answer(revision: int) -> Answer:
    return Answer(revision, DeleteResult(False, None))


def test_waiting_commands_are_batched_up_to_the_byte_limit(client: Client) -> None:
    for size in (60, 40, 1, 200):
        client.submit(b"x" * size)
    sizes = []
    while client.proposals.has_waiting:
        group = client.proposals.take_group(T1, 0)
        sizes.append([len(command) for command in group.commands])
    assert sizes == [[60, 40], [1], [200]]


def test_applied_group_resolves_its_callers_in_order_and_once(client: Client) -> None:
    client.submit(b"a")
    client.submit(b"b")
    group = client.proposals.take_group(T1, 0)
    client.proposals.applied(group.group_id, [answer(1), answer(2)])
    client.proposals.applied(group.group_id, [answer(1), answer(2)])
    assert client.told == [(b"a", answer(1)), (b"b", answer(2))]
    assert client.proposals.in_flight == 0


def test_results_for_an_earlier_run_of_the_node_are_ignored(client: Client) -> None:
    client.submit(b"a")
    client.proposals.applied(12345, [answer(1)])
    assert client.told == []


def test_an_entry_of_a_later_term_proves_that_a_group_is_lost(client: Client) -> None:
    client.submit(b"a")
    client.proposals.take_group(T1, 0)
    client.proposals.term_applied(T1)
    assert client.told == []
    client.submit(b"b")
    second = client.proposals.take_group(T2, 0)
    client.proposals.term_applied(T2)
    assert client.told == [(b"a", Reason.NOT_APPLIED)]
    client.proposals.applied(second.group_id, [answer(7)])
    assert client.told[1:] == [(b"b", answer(7))]


def test_unsent_group_is_requeued_first(client: Client) -> None:
    client.submit(b"a")
    client.submit(b"b")
    group = client.proposals.take_group(T1, 0)
    client.submit(b"c")
    client.proposals.put_back(group.group_id)
    assert client.proposals.take_group(T1, 0).commands == (b"a", b"b", b"c")
    assert client.told == []


def test_group_skipped_by_a_later_one_is_requeued(client: Client) -> None:
    for command in (b"a", b"b"):
        client.submit(command)
        client.proposals.take_group(T1, 0)
    client.submit(b"c")
    later = client.proposals.take_group(T1, 0)
    client.submit(b"d")
    latest = client.proposals.take_group(T1, 0)
    client.proposals.applied(later.group_id, [answer(1)])
    assert client.told == [(b"c", answer(1))]
    assert client.proposals.take_group(T1, 0).commands == (b"a", b"b"), "and no longer the later one"
    client.proposals.applied(latest.group_id, [answer(2)])
    assert client.told[1:] == [(b"d", answer(2))]
    assert client.proposals.in_flight == 2


def test_empty_probe_group_detects_lost_groups(client: Client) -> None:
    client.submit(b"a")
    client.proposals.take_group(T1, 0)
    probe = client.proposals.take_group(T1, 500)
    assert (probe.commands, probe.grows_state) == ((), False)
    client.proposals.applied(probe.group_id, [])
    assert client.proposals.take_group(T1, 501).commands == (b"a",)
    assert client.told == []


def test_loss_is_suspected_when_forwarded_groups_get_no_response(client: Client) -> None:
    suspects = client.proposals.suspects_loss
    assert not suspects(T1, 10_000), "nothing was given"
    client.submit(b"a")
    assert not suspects(T1, 10_000), "nor here"
    client.proposals.take_group(T1, 100)
    assert not suspects(T1, 599)
    assert suspects(T1, 600)
    assert not suspects(T2, 600), "an entry of the new term will tell"
    client.proposals.take_group(T1, 600)
    assert not suspects(T1, 1_099), "it was asked"
    assert suspects(T1, 1_100), "and the question may be lost as well"
    client.proposals.give_up("of a test")
    assert not suspects(T1, 10_000), "nobody waits any more"


def test_refused_probe_is_not_retried_immediately(client: Client) -> None:
    client.submit(b"a")
    client.proposals.take_group(T1, 0)
    question = client.proposals.take_group(T1, 500)
    client.proposals.refused(question.group_id, Reason.OVERLOADED)
    assert not client.proposals.suspects_loss(T1, 999)
    assert client.proposals.suspects_loss(T1, 1_000)


def test_a_refusal_that_comes_too_late_changes_nothing(client: Client) -> None:
    client.submit(b"a")
    refused = client.proposals.take_group(T1, 0)
    client.submit(b"b")
    client.proposals.applied(client.proposals.take_group(T1, 0).group_id, [answer(1)])
    for reason in (Reason.NO_LEADER, Reason.OVERLOADED, Reason.NO_SPACE):
        client.proposals.refused(refused.group_id, reason)
    assert client.proposals.take_group(T1, 0).commands == (b"a",)
    assert not client.proposals.has_waiting


def test_not_leader_refusal_requeues_commands_for_the_next_leader(client: Client) -> None:
    client.submit(b"a")
    group = client.proposals.take_group(T1, 0)
    client.proposals.refused(group.group_id, Reason.NO_LEADER)
    client.proposals.term_applied(T2)
    assert client.told == [], "it was never proposed, so no entry can say anything about it"
    assert client.proposals.has_waiting


def test_leader_overload_is_reported_to_callers(client: Client) -> None:
    client.submit(b"a")
    client.proposals.refused(client.proposals.take_group(T1, 0).group_id, Reason.OVERLOADED)
    assert client.told == [(b"a", Reason.OVERLOADED)]


def test_without_space_deletes_continue(client: Client) -> None:
    client.submit(b"put")
    client.submit(b"delete", grows_state=False)
    group = client.proposals.take_group(T1, 0)
    assert group.grows_state
    client.proposals.refused(group.group_id, Reason.NO_SPACE, NodeId(2))
    assert client.told == [(b"put", Reason.NO_SPACE)]
    again = client.proposals.take_group(T1, 0)
    assert (again.commands, again.grows_state) == ((b"delete",), False)
    client.proposals.refused(again.group_id, Reason.NO_SPACE)
    assert client.told[1:] == [(b"delete", Reason.NO_SPACE)], "there is room for nothing at all"


def test_timeout_is_not_applied_if_queued_and_unknown_if_proposed(client: Client) -> None:
    client.submit(b"pending")
    client.proposals.take_group(T1, 0)
    client.submit(b"waiting", now_ms=100)
    client.proposals.expire(2_099, leaderless_ms=0)
    assert client.told == []
    client.proposals.expire(2_100, leaderless_ms=0)
    assert client.told == [(b"waiting", Reason.NO_LEADER)]
    client.proposals.expire(5_000, leaderless_ms=0)
    assert client.told[1:] == [(b"pending", Reason.OUTCOME_UNKNOWN)]


def test_leaderless_proposals_fail_within_the_leaderless_timeout(client: Client) -> None:
    client.submit(b"pending")
    client.proposals.take_group(T1, 0)
    client.submit(b"waiting", now_ms=700)
    client.proposals.expire(700, leaderless_ms=599)
    assert client.told == []
    client.proposals.expire(701, leaderless_ms=600)
    assert client.told == [(b"waiting", Reason.NO_LEADER), (b"pending", Reason.OUTCOME_UNKNOWN)]


def test_a_snapshot_leaves_pending_groups_unknown(client: Client) -> None:
    client.submit(b"a")
    client.proposals.take_group(T1, 0)
    client.proposals.skipped()
    assert client.told == [(b"a", Reason.OUTCOME_UNKNOWN)]


def test_proposal_queue_is_bounded_in_commands_and_bytes(client: Client) -> None:
    client.submit(b"x" * 1_000)
    client.submit(b"y")
    assert client.told == [(b"y", Reason.OVERLOADED)]
    other = Client()
    for _ in range(6):
        other.submit(b"z")
    assert other.told == [(b"z", Reason.OVERLOADED)]
    group = other.proposals.take_group(T1, 0)
    other.proposals.applied(group.group_id, [answer(1)] * 5)
    other.submit(b"z")
    assert other.proposals.in_flight == 1


def test_outstanding_probe_alone_triggers_no_further_probe(client: Client) -> None:
    """It has no commands that could be lost."""
    client.submit(b"a")
    group = client.proposals.take_group(T1, 0)
    assert client.proposals.suspects_loss(T1, LOSS_SUSPECTED_MS)
    client.proposals.take_group(T1, LOSS_SUSPECTED_MS)
    client.proposals.applied(group.group_id, [answer(1)])
    assert not client.proposals.suspects_loss(T1, 10 * LOSS_SUSPECTED_MS)


@pytest.mark.parametrize("is_loss_known", [False, True])
def test_a_command_does_not_overtake_an_earlier_one_of_its_stream_at_a_new_leader(
    is_loss_known: bool,
) -> None:
    proposals, failed = Proposals(NodeSettings(), first_group_id=1), {}

    def accept(name: bytes, stream: str | None) -> None:
        proposals.accept(
            Waiter(name, True, 0, lambda error: failed.update({name: error.applied}), stream=stream)
        )

    accept(b"first", "phone")
    accept(b"unary", None)
    proposals.take_group(Term(1), 0)
    for name, stream in ((b"second", "phone"), (b"other", "tablet"), (b"later unary", None)):
        accept(name, stream)
    if is_loss_known:
        proposals.term_applied(Term(2))
    assert proposals.take_group(Term(2), 0).commands == (b"other", b"later unary")
    proposals.term_applied(Term(2))
    assert failed == {b"first": "no", b"unary": "no", b"second": "no"}
    assert proposals.in_flight == 2


class Stream:
    """On a follower, the command "a" is pending, and "b" and "c" wait for it."""

    def __init__(self, work_of_b: int = 1) -> None:
        self.proposals, self.outcomes = Proposals(NodeSettings(), first_group_id=1), {}
        self.accept(b"a", 0, 1)
        self.group_id = self.proposals.take_group(T1, 0).group_id
        self.accept(b"b", 1, work_of_b)
        self.accept(b"c", 400, 1)
        assert not self.proposals.must_forward(T1, 400)

    def accept(self, name: bytes, now_ms: int, work: int) -> None:
        def on_answer(outcome) -> None:
            self.outcomes[name] = getattr(outcome, "applied", "yes")

        self.proposals.accept(Waiter(name, True, now_ms, on_answer, work, stream=self))


def test_a_light_command_stays_behind_an_expensive_one_of_its_stream() -> None:
    stream = Stream(work_of_b=5_000)
    stream.proposals.applied(stream.group_id, [answer(1)])
    stream.proposals.advance(500, 500, 0)
    groups = [stream.proposals.take_group(T1, 500) for _ in range(2)]
    assert [command for group in groups for command in group.commands] == [b"b", b"c"]


def test_commands_fail_with_the_earlier_one_of_their_stream() -> None:
    stream = Stream()
    stream.proposals.skipped()
    assert stream.outcomes == {b"a": "unknown", b"b": "no", b"c": "no"}


def test_a_timeout_leaves_no_gap_in_a_stream() -> None:
    stream = Stream()
    stream.proposals.applied(stream.group_id, [answer(1)])
    stream.proposals.expire(NodeSettings().admission_timeout_ms + 1, 0)
    assert stream.outcomes == {b"a": "yes", b"b": "no", b"c": "no"}


def test_a_command_behind_a_rejected_one_can_be_retried() -> None:
    stream, errors = Stream(), []
    stream.proposals.accept(Waiter(b"d", True, 400, errors.append, 0, stream=stream))
    stream.proposals.refused(stream.group_id, Reason.INVALID_ARGUMENT)
    assert [each.reason for each in errors] == [Reason.NOT_APPLIED]
