"""An erasure that takes several commands: the user is gone with the first, and the result is the same."""

from __future__ import annotations

from random import Random

import pytest

from kvraft.api.reasons import Reason
from kvraft.internal.v1.command_pb2 import Command
from kvraft.machine import features, work
from kvraft.machine.machine import Machine
from kvraft.machine.results import Failed
from kvraft.machine.users.check import StateCheck
from kvraft.machine.users.core import erasing, group_rows, keys, rewrites
from kvraft.machine.users.media import media_grants
from kvraft.v1 import admin_pb2, group_pb2, message_pb2
from tests.unit.machine.users.history_store import GROUP, HistoryStore
from tests.unit.machine.users.message_store import DAY_MS
from tests.unit.machine.users.test_erasure import ERIN, erase, live_a_life
from tests.unit.machine.users.test_media import USERS, MediaStore

FILE = message_pb2.MediaRef(uri=f"kvraft://media/{ERIN}/f")
OTHERS = ("ada", "bob")
KINDS = (message_pb2.CHANGE_KIND_SEND, message_pb2.CHANGE_KIND_ERASURE)


class Store(MediaStore, HistoryStore):
    """Erin has every kind of row, and has left traces in those of others."""

    def __init__(self, budget: int = work.COMMAND_WORK_MAX) -> None:
        super().__init__()
        assert set(OTHERS) <= set(USERS)
        self.do(
            "update_subscription",
            message_pb2.UpdateSubscriptionCommand(subscription={"name": "all", "kinds": KINDS}),
        )
        live_a_life(self, self.grant())
        self.add_group(GROUP, ERIN, *OTHERS)
        self.add_group("alone", ERIN)
        self.add_group("left", "ada", ERIN)
        self.do("remove_group_members", group_pb2.RemoveGroupMembersRequest(group_id="left", user_ids=[ERIN]))
        self.disappear_after(ERIN, "bob", 3_600)
        self.upload_file()
        for number in range(20):
            self.react(ERIN, GROUP, self.post("ada", GROUP, f"g{number}"), "+")
            self.react(ERIN, "ada", self.post("ada", ERIN, f"d{number}"), "+")
            self.post(ERIN, "bob", f"e{number}")
        self.budget = self.machine.work_max = budget

    def add_group(self, group_id: str, owner_id: str, *member_ids: str) -> None:
        group = {"group_id": group_id, "membership_events": True}
        request = group_pb2.CreateGroupRequest(group=group, owner_id=owner_id, member_ids=member_ids)
        assert not isinstance(self.do("create_group", request), Reason)

    def upload_file(self) -> None:
        name = self.reserve(user_id=ERIN)
        update = {"user_id": ERIN, "media_id": "f", "object_name": name, "step": "STEP_COMMIT"}
        self.apply(Command(user_data={"update_upload": update | {"timeout_ms": DAY_MS}}))
        self.send(sender_id=ERIN, user_id="ada", content_type=2, media=FILE, keep_history=True)
        assert self.may_read_file()

    def may_read_file(self) -> bool:
        return bool(media_grants.readable(self.machine.reader(self.state), ERIN, "f", "ada"))

    @property
    def is_erasing(self) -> bool:
        return any(erasing.users(self.state))

    def finish(self) -> int:
        """Returns the number of further commands."""
        for count in range(2_000):
            if not self.is_erasing:
                return count
            self.pass_time()
        raise AssertionError("the erasure makes no progress")

    def rows_of_erin(self, state: object = None) -> int:
        return sum(1 for _ in (state or self.state).scan(*keys.user_range(ERIN)))

    def problems(self) -> list[object]:
        check = StateCheck(self.machine.reader(self.state))
        while check.step(1_000):
            pass
        return check.findings

    def seen_by_others(self) -> object:
        histories = [
            [(each.message.message_id, each.reactions.total) for each in self.entries(user_id, to)[:20]]
            for user_id in OTHERS
            for to in (ERIN, GROUP)
        ]
        groups = [list(group_rows.members(self.state, each)) for each in (GROUP, "alone", "left")]
        return histories, groups, [len(self.live(each)) for each in OTHERS], self.garbage()


@pytest.fixture(autouse=True)
def small_steps(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(work, "BACKGROUND_WORK_MAX", 40)


def test_the_user_is_gone_with_the_first_command() -> None:
    store = Store(budget=50)
    erase(store)
    visible = store.machine.reader(store.state)
    assert store.rows_of_erin() > 100
    assert store.rows_of_erin(visible) == 0
    assert not any(key.startswith(keys.user_key(ERIN)) for key, _ in visible.scan(b"\0", None, reverse=True))
    assert not store.may_read_file()
    assert store.send(user_id=ERIN) is Reason.USER_NOT_FOUND
    assert not erase(store).existed


def test_a_group_that_still_lists_the_user_refuses_their_message() -> None:
    store = Store(budget=1)
    erase(store)
    assert group_rows.member(store.state, GROUP, ERIN) is not None
    assert store.send(sender_id=ERIN, group_id=GROUP) is Reason.NOT_MEMBER


def test_a_read_snapshot_hides_the_user_too() -> None:
    store = Store(budget=50)
    erase(store)
    snapshot = type(store.state)()
    snapshot.rows = store.state.rows.copy()
    assert store.rows_of_erin(store.machine.reader(snapshot)) == 0


def test_the_others_see_the_result_of_a_single_command() -> None:
    whole, stepped = Store(), Store(budget=50)
    erase(whole)
    erase(stepped)
    assert not whole.is_erasing
    assert stepped.finish() > 20
    assert stepped.rows_of_erin() == 0
    assert stepped.seen_by_others() == whole.seen_by_others()
    assert [key for key in stepped.rows() if keys.user_key(ERIN) in key] == []


@pytest.mark.parametrize("seed", range(4))
def test_the_state_is_sound_between_steps_whatever_happens(seed: int) -> None:
    chance, store = Random(seed), Store(budget=50)
    erase(store)

    def restart() -> None:
        store.machine = Machine(store.state)

    events = (
        lambda: store.post("ada", GROUP, f"later{chance.random()}"),
        lambda: store.delete("ada", GROUP, f"g{chance.randrange(20)}"),
        lambda: store.delete("ada", ERIN, f"d{chance.randrange(20)}"),
        lambda: store.mark_read("bob", ERIN, store.machine.revision),
        lambda: store.acknowledge(chance.randrange(30)),
        lambda: store.set_quota(chance.randrange(1 << 20, 1 << 30)),
        lambda: store.disappear_after("bob", ERIN, chance.randrange(60, 600)),
        lambda: store.pass_time(chance.choice((10_000, DAY_MS, 40 * DAY_MS))),
        lambda: seed == 3 and erase(store, "bob"),
        store.restore,
        restart,
    )
    while store.is_erasing:
        chance.choice(events)()
        store.pass_time()
        assert store.problems() == []
    assert store.rows_of_erin() == 0
    assert ERIN not in group_rows.member_ids(store.state, GROUP)


def test_the_id_is_free_once_the_rows_are_gone() -> None:
    store = Store(budget=50)
    erase(store)
    device = {"register_device": {"user_id": ERIN, "device_id": "phone"}}
    register = Command(user_data=device, idempotency_key=b"the same request")
    assert store.apply(register).result == Failed(Reason.ERASURE_IN_PROGRESS, name=ERIN)
    store.finish()
    assert store.apply(register).result.response.created
    assert (store.live(ERIN), store.entries(ERIN, "ada")) == ([], [])


def test_the_files_are_rewritten_after_the_last_command() -> None:
    store = Store(budget=50)
    erasure_id = erase(store).erasure_id
    assert erasing.end_of(store.state, erasure_id) == (0, 0)
    store.now_ms += 5
    store.finish()
    last = (store.machine.revision, store.now_ms)
    assert erasing.end_of(store.state, erasure_id) == rewrites.latest(store.state) == last


def test_large_rows_use_up_the_budget() -> None:
    store = MediaStore()
    for _ in range(100):
        store.send(payload=bytes(64 << 10))
    store.machine.work_max = 1_000
    store.do("erase_user", admin_pb2.EraseUserRequest(user_id="bob"))
    assert any(erasing.users(store.state))


def test_an_old_entry_erases_everything_at_once() -> None:
    store = Store(budget=50)
    store.level = features.BUDGETS - 1
    rows = store.rows_of_erin()
    assert erase(store).removed_rows == rows
    assert (store.is_erasing, store.rows_of_erin()) == (False, 0)
