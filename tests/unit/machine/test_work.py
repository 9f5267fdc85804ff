"""An entry is applied in pieces of bounded work, and what comes of it does not depend on the pieces."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from itertools import pairwise

import pytest
from google.protobuf.message import Message

from kvraft.api.reasons import Reason
from kvraft.api.shards import shard_of
from kvraft.internal.v1 import command_pb2
from kvraft.machine import machine as machines
from kvraft.machine.machine import BATCH_VERSION, Machine, read_revision
from kvraft.machine.results import Answer, Failed, ListResult
from kvraft.machine.users.accounts import sessions
from kvraft.machine.users.messages import acknowledgements
from kvraft.machine.work import ENDLESS
from kvraft.raft.configuration import Configuration
from kvraft.storage.state import LayeredState
from kvraft.v1 import admin_pb2, message_pb2, session_pb2, user_data_pb2
from tests.support.fakes.memory_engine import MemoryEngine
from tests.unit.machine.plain_state import PlainState
from tests.unit.machine.users.message_store import MessageStore

Command = command_pb2.Command


def entry(*commands: Command) -> bytes:
    """An entry of two groups: all but the last command, and the last."""
    encoded = [command.SerializeToString() for command in commands]
    groups = [
        command_pb2.CommandGroup(origin_id=1, group_id=number, commands=group)
        for number, group in enumerate((encoded[:-1], encoded[-1:]), 1)
    ]
    return command_pb2.CommandBatch(version=BATCH_VERSION, time_ms=1_000, groups=groups).SerializeToString()


def put(key: bytes, **fields: int) -> Command:
    return Command(put={"key": key, "value": b"value", **fields})


def many(count: int, **fields: int) -> Command:
    commands = [put(b"%d" % number) for number in range(count)]
    return Command(list=command_pb2.CommandList(commands=commands), **fields)


def test_entry_pauses_between_commands_and_gives_the_same_state() -> None:
    numbered = many(20, client_id=1, sequence=1)
    data = entry(Command(register_client={}), put(b"a"), numbered, put(b"b"), numbered)
    whole_state, state = PlainState(), PlainState()
    whole = [group for group in Machine(whole_state).apply(data, 1) if group is not None]
    machine = Machine(state)
    machine.allowance = 5
    groups, revisions, changed = [], [], 0
    for group in machine.apply(data, 1):
        if group is not None:
            groups.append(group)
            continue
        revisions.append(machine.revision)
        assert read_revision(state) == machine.revision, "what can be read has its revision"
        changed += len(machine.changes)
        machine.allowance = 5
    changed += len(machine.changes)
    assert groups == whole
    assert state.rows == whole_state.rows
    assert revisions == [5, 10, 15, 20], "in the middle of the list too"
    assert changed == 22
    (_, first, _), (again,) = groups[0].answers[1:], groups[1].answers
    assert first == again


def test_commands_beyond_the_work_budget_of_a_list_are_refused(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(machines, "LIST_WORK_MAX", 3)
    for allowance in (1, 1_000):
        machine = Machine(PlainState())
        machine.allowance = allowance
        answers: list[Answer] = []
        for group in machine.apply(entry(many(5), put(b"a")), 1):
            machine.allowance = allowance
            if group is not None:
                answers += group.answers
        (result, after) = answers
        assert isinstance(result.result, ListResult)
        refused = Failed(Reason.TOO_MUCH_WORK, 3)
        assert [answer.result == refused for answer in result.result.answers] == [False] * 3 + [True] * 2
        assert after.revision == 4, "of another caller nothing is refused"


def test_work_tracks_the_rows_read_and_written() -> None:
    store = MessageStore(*[(f"u{number}", "phone") for number in range(100)])
    store.create_group("u0", *[f"u{number}" for number in range(1, 100)])

    def cost(command: Command) -> int:
        before = store.machine.allowance
        store.apply(command)
        return before - store.machine.allowance

    send = store.request(sender_id="u0", group_id="g")
    assert 600 < cost(Command(user_data={"send_message": send})) < 1_500
    assert 8 < cost(Command(user_data={"send_message": store.request(sender_id="u0", user_id="u1")})) < 20
    assert cost(put(b"a")) == 1
    assert cost(Command(put={"key": b"a", "value": bytes(1 << 20)})) == 1
    assert cost(put(b"a")) == 258, "the value that was there is read"
    for number in range(50):
        store.apply(put(b"%d" % number))
    assert 50 < cost(Command(delete_range={"limit": 100})) < 60


def _full_store() -> MessageStore:
    """Bob has two queues of 60 messages, and is in groups that only he owns."""
    store = MessageStore(("ada", "phone"), ("bob", "phone"), ("bob", "tablet"))
    store.create_group("bob", "ada")
    for _ in range(60):
        store.send(ttl={"seconds": 60})
    return store


@pytest.mark.parametrize(
    ("kind", "request_"),
    [
        ("purge_queue", message_pb2.PurgeQueueRequest(user_id="bob", device_id="phone")),
        ("remove_device", session_pb2.RemoveDeviceRequest(user_id="bob", device_id="phone")),
        ("erase_user", admin_pb2.EraseUserRequest(user_id="bob")),
    ],
)
def test_expensive_command_pauses_and_gives_the_same_state(kind: str, request_: Message) -> None:
    command = Command(user_data=user_data_pb2.UserDataCommand(**{kind: request_}))
    data = entry(put(b"a"), Command(list={"commands": [command]}), put(b"b"))
    whole, store = _full_store(), _full_store()
    expected = [group for group in whole.machine.apply(data, 1) if group is not None]
    machine, groups, pauses = store.machine, [], []
    machine.allowance = 100
    for group in machine.apply(data, 1):
        if group is not None:
            groups.append(group)
            continue
        assert machine.allowance > -100 or not machine.is_amid_command, "a step is little work"
        pauses.append((machine.is_amid_command, machine.revision, bool(machine.touched.queues)))
        machine.allowance = 100
    assert groups == expected
    assert store.rows() == whole.rows()
    before, after = expected[0].answers[0].revision, expected[0].answers[1].revision
    assert pauses[0] == (True, before, False)
    assert len(pauses) > 5
    assert {pause[:2] for pause in pauses[:-1]} == {(True, before)}
    assert pauses[-1] == (False, after, True)


@pytest.mark.parametrize("is_scheduled", [False, True])
def test_a_large_fan_out_pauses_and_gives_the_same_state(*, is_scheduled: bool) -> None:
    users = ["ada", *(f"user {number}" for number in range(59))]
    outcomes = []
    for allowance in (1 << 40, 1_000):
        store = MessageStore(*((user_id, device_id) for user_id in users for device_id in "abcdef"))
        store.create_group(*users)
        command = Command(user_data={"send_message": store.request(group_id="g")})
        if is_scheduled:
            store.send(group_id="g", deliver_time={"seconds": store.now_ms // 1_000 + 1})
            store.machine.clock_ms += 1_000
            command = Command(expire={"term": 1, "user_data": True})
        machine, groups = store.machine, []
        machine.allowance = allowance
        for group in machine.apply(entry(command), 1):
            assert machine.allowance > -allowance
            groups += [group] if group else []
            machine.allowance = allowance
        assert store.queue(users[-1], "f").live == 1
        outcomes.append((groups, store.state.rows, machine._work))
    assert outcomes[0] == outcomes[1]


def pauses_of(machine: Machine, data: bytes, allowance: int) -> tuple[list[Answer], int]:
    """Applies an entry in turns. Returns its answers and the number of pauses."""
    answers, pauses, machine.allowance = [], 0, allowance
    for group in machine.apply(data, 1):
        if group is None:
            assert machine.allowance > -2 * allowance or not machine.is_amid_command, "a step is little work"
            pauses, machine.allowance = pauses + 1, allowance
        else:
            answers += group.answers
    return answers, pauses


@pytest.mark.parametrize("is_undone", [False, True])
def test_a_transaction_with_many_ranges_pauses_and_gives_the_same_state(*, is_undone: bool) -> None:
    compare = {"start": b"0", "end": b":", "is_range": True, "relation": 3, "version": 5}
    writes = [{"put": {"key": b"0", "value": b"new"}}, {"put": {"key": b"a", "lease_id": int(is_undone)}}]
    inner = {"compares": [compare] * 10, "success": writes[1:]}
    data = entry(Command(txn={"compares": [compare] * 10, "success": [writes[0], {"txn": inner}]}))
    outcomes = []
    for allowance, pauses_min in ((1 << 62, 0), (100, 10)):
        machine = Machine(state := PlainState())
        list(machine.apply(entry(many(100)), 1))
        answers, pauses = pauses_of(machine, data, allowance)
        assert pauses >= pauses_min
        assert isinstance(answers[0].result, Failed) == is_undone
        outcomes.append((answers, state.rows, machine._work))
    assert outcomes[0] == outcomes[1]


@pytest.mark.parametrize(
    "command",
    [
        {"edit_message": {"message_id": "1", "sender_id": "ada", "group_id": "g"}},
        {"delete_message": {"message_id": "1", "sender_id": "ada", "group_id": "g"}},
    ],
    ids=lambda command: next(iter(command)),
)
def test_many_former_members_are_handled_in_steps(command: dict) -> None:
    users = [f"user {number}" for number in range(300)]
    store = MessageStore(*((user_id, "phone") for user_id in ("ada", *users)))
    store.create_group("ada", *users)
    store.apply(Command(user_data={"remove_group_members": {"group_id": "g", "user_ids": users}}))
    store.send("1", group_id="g")
    assert longest_turn(store.machine, Command(user_data=command), 100) < 200


def test_an_erasure_visits_the_change_feed_in_steps() -> None:
    store = MessageStore(*((f"user {number}", "phone") for number in range(300)), ("bob", "phone"))
    store.apply(Command(user_data={"update_subscription": {"subscription": {"name": "search"}}}))
    for number in range(300):
        store.send(sender_id="zoe", user_id=f"user {number}")
    assert longest_turn(store.machine, Command(user_data={"erase_user": {"user_id": "bob"}}), 50) < 200


def longest_turn(machine: Machine, command: Command, allowance: int) -> int:
    """Applies a command that succeeds. Returns the most work between two pauses."""
    totals, machine.allowance = [machine._work], allowance
    for group in machine.apply(entry(command), 1):
        assert group is None or not any(isinstance(each.result, Failed) for each in group.answers)
        totals.append(machine._work)
        machine.allowance = allowance
    return max(after - before for before, after in pairwise(totals))


def most_rows_in_a_turn(store: MessageStore, command: Command) -> int:
    """Applies a command that succeeds, in turns of 100 units. Counts the rows that they read and write."""
    turns, state = [0], store.state

    def counting(method: Callable) -> Callable:
        def counted(*arguments: object) -> object:
            turns[-1] += 1
            return method(*arguments)

        return counted

    def scan(*bounds: bytes, method: Callable = state.scan, **options: bool) -> Iterator[tuple[bytes, bytes]]:
        return map(counting(lambda row: row), method(*bounds, **options))

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(state, "scan", scan)
        for name in ("get", "put", "delete"):
            patch.setattr(state, name, counting(getattr(state, name)))
        store.machine.allowance = 100
        for group in store.machine.apply(entry(command), 1):
            assert group is None or not any(isinstance(each.result, Failed) for each in group.answers)
            turns.append(0)
            store.machine.allowance = 100
    store.machine.allowance = ENDLESS
    return max(turns)


def crowded_store(users: list[str]) -> MessageStore:
    store = MessageStore(("ada", "phone"))
    store.state._check = lambda *_, **__: None  # it would take most of the time
    for user_id in users:
        store.apply(Command(user_data={"register_device": {"user_id": user_id, "device_id": "phone"}}))
    return store


@pytest.mark.parametrize("has_events", [False, True])
def test_the_members_of_a_large_group_change_in_steps(*, has_events: bool) -> None:
    users = [f"user {number}" for number in range(400)]
    store, group = crowded_store(users), {"group_id": "g", "membership_events": has_events}
    for command in (
        {"create_group": {"group": group, "owner_id": "ada", "member_ids": users}},
        {"update_group": {"group": {"group_id": "g", "title": "new"}}},
        {"remove_group_members": {"group_id": "g", "user_ids": users}},
        {"add_group_members": {"group_id": "g", "user_ids": users}},
        {"delete_group": {"group_id": "g"}},
    ):
        # Listing the members and their devices is one step.
        assert most_rows_in_a_turn(store, Command(user_data=command)) < 3 * len(users), list(command)


def test_a_lease_ends_in_steps() -> None:
    users = [f"user {number}" for number in range(1_000)]
    store = crowded_store(users)
    lease_id = store.grant()
    for user_id in users:
        session = {"user_id": user_id, "device_id": "phone", "lease_id": lease_id}
        store.apply(Command(user_data={"open_session": session}))
    for number in range(300):
        store.apply(put(b"%d" % number, lease_id=lease_id))
    assert most_rows_in_a_turn(store, Command(revoke_lease={"lease_id": lease_id})) < 900
    assert not any(sessions.find(store.state, each, "phone") for each in users)


def test_a_small_lease_is_never_seen_half_ended() -> None:
    store = MessageStore()
    lease_id = store.grant()
    for number in range(3):
        store.apply(put(b"%d" % number, lease_id=lease_id))
    before, store.machine.allowance = dict(store.state.rows), 1
    for group in store.machine.apply(entry(Command(revoke_lease={"lease_id": lease_id})), 1):
        if group is None and store.machine.is_amid_command:
            assert store.state.rows == before
            break


def test_a_read_marker_collects_many_blocks_in_steps() -> None:
    store = crowded_store(["bob"])
    store.create_group("ada", "bob")
    store.send(group_id="g", keep_history=True)
    for number in range(1_000):
        store.apply(Command(user_data={"block_user": {"user_id": "bob", "blocked_id": f"user {number}"}}))
    store.apply(Command(cell={"join": {"secret": bytes(32)}}))  # only a sharded cluster reads them all
    marker = {"user_id": "bob", "group_id": "g", "through_revision": 1 << 40}
    assert most_rows_in_a_turn(store, Command(user_data={"mark_read": marker})) < 400
    assert store.queue("ada", "phone").live == 1


def test_the_receipts_for_a_reader_in_another_cell_are_queued_in_steps() -> None:
    users = [f"user {number}" for number in range(100)]
    store = crowded_store(users)
    store.create_group("ada", *users)
    for user_id in users:
        send = store.request(sender_id=user_id, group_id="g", keep_history=True)
        store.apply(Command(user_data={"send_message": send}))
    store.apply(Command(cell={"join": {"secret": bytes(32)}}))
    revision, queued = store.machine.revision, store.queue(users[0], "phone").live
    event = message_pb2.Message(
        sender_id="ada",
        group_id="g",
        content_type=message_pb2.CONTENT_TYPE_EVENT,
        event={"read": {"through_revision": revision}},
    )
    effect = {"owner_ids": ["g"], "revision": revision, "message": event.SerializeToString(), "marker": {}}
    delivery = {"source": shard_of("ada"), "destination": shard_of("g"), "seq": 1, "effect": effect}
    assert most_rows_in_a_turn(store, Command(cell={"deliver": delivery})) < 8 * len(users)
    assert store.queue(users[0], "phone").live == queued + 1


def test_skipping_deleted_keys_counts_toward_the_turn_budget(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("kvraft.storage.state.tables.RUN_TOMBSTONES_MIN", 1_000)
    state = LayeredState(MemoryEngine(), configuration=Configuration.of([1]))
    machine, delete = Machine(state), Command(delete_range={"limit": 1_000})
    list(machine.apply(entry(many(900), delete), 1))
    machine.local_work = state.take_scan_work
    work_before = machine._work
    assert pauses_of(machine, entry(*[delete] * 10), 300)[1] == 9
    assert machine._work - work_before == 10, "other nodes may have flushed the deletions"


def test_a_large_acknowledgement_pauses_and_gives_the_same_state(monkeypatch: pytest.MonkeyPatch) -> None:
    ack = {"user_id": "bob", "device_id": "phone", "through_seq": 55, "seqs": [58]}
    outcomes = []
    for step, pauses_min in ((1_000, 0), (5, 5)):
        monkeypatch.setattr(acknowledgements, "STEP_MESSAGES_MAX", step)
        store = MessageStore()
        for number in range(60):
            store.send(request_receipt=True, sender_id=f"sender {number}" if number % 2 else "ada")
        store.acknowledge(0, 6, 7, 20)
        data = entry(Command(user_data={"acknowledge_messages": ack}))
        answers, pauses = pauses_of(store.machine, data, 30)
        assert pauses >= pauses_min
        assert store.seqs() == [56, 57, 59, 60]
        outcomes.append((answers, store.rows(), store.machine._work))
    assert outcomes[0] == outcomes[1]
