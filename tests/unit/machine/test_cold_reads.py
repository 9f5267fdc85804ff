"""With an empty page cache and reads of 1.3 ms, no command holds a turn for 100 ms, and results do not
change."""

from __future__ import annotations

import pytest

from kvraft.internal.v1.command_pb2 import Command, CommandBatch
from kvraft.machine import features
from kvraft.machine.machine import BATCH_VERSION, Machine
from kvraft.machine.results import Failed
from kvraft.node.replica.turn_timer import TurnTimer
from kvraft.node.settings import NodeSettings
from kvraft.raft.configuration import Configuration
from kvraft.storage.state import LayeredState
from tests.support.fakes.memory_engine import MemoryEngine, MemoryReader

READ_S = 0.0013
ROWS_PER_PAGE = 20
DAY_MS = 86_400_000


class ColdEngine(MemoryEngine):
    """As in an aged state, each kind of a user's rows lies in pages of its own."""

    def __init__(self) -> None:
        super().__init__()
        self.cached: set[tuple[bytes, int]] = set()

    def read(self, key: bytes) -> None:
        owner_and_kind = key[: key.find(0, 4) + 2] if key[:1] == b"\x04" else b""
        self.cached.add((owner_and_kind, self._rows.bisect_left(key) // ROWS_PER_PAGE))

    def reader(self) -> MemoryReader:
        read = self.read

        class Reader(MemoryReader):
            def get(self, key, *options):
                read(key)
                return super().get(key, *options)

            def scan(self, start, end, *, reverse=False):
                read(start)
                for row in super().scan(start, end, reverse=reverse):
                    read(row[0])
                    yield row

        return Reader(self._rows, self._blocks)


class Replica:
    def __init__(self, read_s: float) -> None:
        self.engine, self.read_s, self.time_ms = ColdEngine(), read_s, 1_800_000_000_000
        self.state = LayeredState(self.engine, configuration=Configuration.of([1]))
        self.machine = Machine(self.state)
        self.machine.initialize(features.LATEST)

    def apply(self, *commands: Command) -> float:
        """Returns the longest turn of an entry, on a node that has seen no slow read yet."""
        cached, machine, longest_s = self.engine.cached, self.machine, 0.0
        cached.clear()
        timer = TurnTimer(lambda: len(cached) * self.read_s, cached.__len__)
        group = {"commands": [each.SerializeToString() for each in commands]}
        batch = CommandBatch(version=BATCH_VERSION, time_ms=self.time_ms, groups=[group])
        steps, done = machine.apply(batch.SerializeToString(), 1), None
        while done is None:
            machine.allowance = NodeSettings().turn_work_max
            timer.begin(machine, self.state.take_scan_work)
            done = next(steps)
            longest_s = max(longest_s, timer.elapsed_s)
            self.state._renew_reader()  # a flush may end between any two turns
        assert list(steps) == []
        assert [each.result for each in done.answers if isinstance(each.result, Failed)] == []
        self.state.mark_applied(self.state.applied.index + 1, 1)
        self.state.flush_now()
        return longest_s


def do(kind: str, **request) -> Command:
    return Command(user_data={kind: request})


def send(sender: str, text: str, **to) -> Command:
    content = {"content_type": "CONTENT_TYPE_TEXT", "payload": b"hi", "request_receipt": True}
    message = {"message_id": text, "sender_id": sender, **content, **to}
    return do("send_message", message=message, keep_history=True)


def story(replica: Replica, members: int) -> dict[str, float]:
    ann, bob, eve, *others = users = [f"user{number}" for number in range(members)]
    group, turns = {"group_id": "team"}, {}

    def step(name: str, *commands: Command) -> None:
        turns[name] = replica.apply(*commands)

    step("devices", *(do("register_device", user_id=u, device_id=d) for u in users for d in ("phone", "pad")))
    step("create", do("create_group", group=group, owner_id=ann, member_ids=users[1:]))
    step("send", send(ann, "first", **group))
    step("react", do("set_reaction", user_id=bob, **group, revision=replica.machine.revision, value=b"+"))
    step("edit", do("edit_message", sender_id=ann, **group, message_id="first", payload=b"hello"))
    step("read", do("mark_read", user_id=bob, **group, through_revision=replica.machine.revision))
    step("delete", do("delete_message", sender_id=ann, **group, message_id="first"))
    step("direct", *(send(each, "direct", user_id=eve) for each in others[:100]))
    step("acknowledge", do("acknowledge_messages", user_id=eve, device_id="phone", through_seq=55))
    step("rename", do("update_group", group=group | {"title": "new"}, update_mask={"paths": ["title"]}))
    events = {"group": group | {"membership_events": True}, "update_mask": {"paths": ["membership_events"]}}
    step("events", do("update_group", **events))
    step("keys", do("upload_prekeys", user_id=bob, device_id="phone", identity_key=b"key"))
    step("remove", do("remove_group_members", **group, user_ids=others[:50]))
    step("add", do("add_group_members", **group, user_ids=others[:50]))
    step("logout", do("remove_device", user_id=bob, device_id="pad"))
    step("erase", do("erase_user", user_id=eve))
    replica.time_ms += 31 * DAY_MS
    step("expire", Command(expire={"term": 1, "user_data": True}))
    step("dissolve", do("delete_group", **group))
    return turns


@pytest.mark.parametrize("members", [100, pytest.param(1_000, marks=pytest.mark.acceptance)])
def test_cold_commands_pause_in_time_and_write_the_same_rows(members: int) -> None:
    cold, warm = Replica(READ_S), Replica(0)
    turns = story(cold, members)
    assert {name: round(1_000 * each) for name, each in turns.items() if each > 0.1} == {}
    story(warm, members)
    assert cold.state.applied == warm.state.applied


@pytest.mark.parametrize(
    ("faults", "interval_s", "later_s", "is_slow"),
    [(1, 0, 0.01, True), (1, 0, 1, False), (100, 10, 1, False), (100, 0.1, 50, True), (100, 0.1, 61, False)],
)
def test_only_frequent_page_faults_mark_the_disk_as_slow(faults, interval_s, later_s, is_slow) -> None:
    machine, now_s, counted = Replica(0).machine, 1.0, 0
    timer = TurnTimer(lambda: now_s, lambda: counted)
    for _ in range(faults):
        now_s += interval_s
        timer.begin(machine, int)
        now_s, counted = now_s + READ_S, counted + 1
        machine.local_work()
        assert machine.reads_slowly
    now_s += later_s
    timer.begin(machine, int)
    assert machine.reads_slowly == is_slow
