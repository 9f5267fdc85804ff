"""Each user's view of history under random edits, departures, blocks, clearing and disappearing messages."""

from __future__ import annotations

import random
from collections import Counter
from dataclasses import dataclass
from itertools import permutations

import pytest

from kvraft.machine.users.core import keys
from kvraft.machine.users.history import gaps, history_rows, removals, unread, versions
from kvraft.v1 import settings_pb2
from tests.sim.chat.packing import PACKING_MUTANTS, pack_eagerly
from tests.sim.history import Violation
from tests.unit.machine.users.history_store import GROUP, HistoryStore
from tests.unit.machine.users.message_store import DAY_MS

USERS = ("ada", "bob", "cy")
KEPT_MAX = 7


@pytest.fixture(autouse=True)
def _packing(monkeypatch: pytest.MonkeyPatch) -> None:
    pack_eagerly(monkeypatch)


@dataclass
class Entry:
    """`texts` has what each reader sees."""

    name: str
    revision: int
    end_ms: float
    texts: dict[str, str]


class Story:
    """Applies each step to a store, and to what users expect. A log is GROUP, or a user and a peer."""

    def __init__(self, seed: int) -> None:
        self.chance, self.store = random.Random(seed), HistoryStore(*((each, "phone") for each in USERS))
        self.store.create_group(*USERS)
        self.logs = {each: [] for each in (GROUP, *permutations(USERS, 2))}
        self.members, self.blocks, self.sent = set(USERS), set(), []
        self.lifetimes, self.seen, self.edits = Counter(), Counter(), Counter()
        retention = {"max_messages": KEPT_MAX}
        self.store.update_group(history_retention=retention)
        request = settings_pb2.UpdateUserSettingsRequest(
            user_id="bob", settings={"history_retention": retention}
        )
        self.store.do("update_user_settings", request)

    def conversation(self) -> tuple[str, str]:
        user_id, peer_id = self.chance.sample(USERS, 2)
        return user_id, GROUP if self.chance.random() < 0.6 else peer_id

    def readers(self, sender_id: str, to: str) -> dict[object, set[str]]:
        if to == GROUP:
            return {GROUP: {each for each in self.members if (each, sender_id) not in self.blocks}}
        return {
            (sender_id, to): {sender_id},
            (to, sender_id): set() if (to, sender_id) in self.blocks else {to},
        }

    def send(self) -> None:
        sender_id, to = self.conversation()
        if to == GROUP and sender_id not in self.members:
            return
        name = f"m{len(self.sent)}"
        self.sent.append((sender_id, to, name))
        revision = self.seen[sender_id, to] = self.store.post(sender_id, to, name)
        seconds = self.lifetimes[GROUP if to == GROUP else frozenset((sender_id, to))]
        end_ms = self.store.now_ms + 1_000 * seconds if seconds else float("inf")
        for log, readers in self.readers(sender_id, to).items():
            if readers:
                self.logs[log].append(Entry(name, revision, end_ms, dict.fromkeys(readers, name)))
            if log == GROUP or log[0] == "bob":
                del self.logs[log][:-KEPT_MAX]

    def change(self) -> None:
        sender_id, to, name = self.chance.choice(self.sent[-10:] or [("", GROUP, "")])
        if (to == GROUP and sender_id not in self.members) or self.edits[name] >= versions.KEPT_MAX:
            return
        self.edits[name] += 1
        readers, text = self.readers(sender_id, to), f"{name} v{self.edits[name]}"
        copies = [(each, readers[log]) for log in readers for each in self.logs[log] if each.name == name]
        if self.chance.random() < 0.2:
            self.store.delete(sender_id, to, name)
            self.edits[name] = versions.KEPT_MAX
            for entry, _ in copies:
                entry.texts = dict.fromkeys(entry.texts, "")
        else:
            self.store.edit(sender_id, to, name, text)
            for entry, users in copies:
                entry.texts.update(dict.fromkeys(users & set(entry.texts), text))

    def read(self) -> None:
        user_id, to = self.conversation()
        if entries := self.visible(user_id, to):
            revision = self.chance.choice(entries).revision
            self.store.mark_read(user_id, to, revision)
            self.seen[user_id, to] = max(self.seen[user_id, to], revision)

    def clear(self) -> None:
        user_id, to = self.conversation()
        entries = self.visible(user_id, to)
        through = self.chance.choice([0, *(each.revision + 1 for each in entries)])
        self.store.clear(user_id, to, through)
        for entry in entries:
            if not through or entry.revision <= through:
                del entry.texts[user_id]
        if to != GROUP:
            self.logs[user_id, to] = self.visible(user_id, to)

    def join_or_leave(self) -> None:
        user_id = self.chance.choice(USERS[1:])
        (self.store.leave if user_id in self.members else self.store.join)(user_id)
        self.members ^= {user_id}

    def block_or_unblock(self) -> None:
        if self.blocks:
            self.store.unblock(*self.blocks.pop())
        else:
            pair = tuple(self.chance.sample(USERS, 2))
            self.store.block(*pair, groups=True)
            self.blocks.add(pair)

    def set_lifetime(self) -> None:
        (user_id, to), seconds = self.conversation(), self.chance.choice((0, 1, 4))
        if to == GROUP or not self.blocks:
            self.store.disappear_after(user_id, to, seconds)
            self.lifetimes[GROUP if to == GROUP else frozenset((user_id, to))] = seconds

    def visible(self, user_id: str, to: str) -> list[Entry]:
        return [each for each in self.logs[GROUP if to == GROUP else (user_id, to)] if user_id in each.texts]

    def step(self) -> None:
        steps = self.send, self.change, self.read, self.clear, self.join_or_leave, self.block_or_unblock
        self.chance.choices((*steps, self.set_lifetime), (12, 8, 2, 1, 2, 2, 3))[0]()
        self.store.settle(self.chance.randrange(200))
        for entries in self.logs.values():
            entries[:] = [each for each in entries if each.end_ms > self.store.now_ms]

    def check(self, user_id: str) -> None:
        total = 0
        for to in (GROUP, *(each for each in USERS if each != user_id)):
            entries = self.visible(user_id, to)
            count = sum(each.revision > self.seen[user_id, to] for each in entries if each.texts[user_id])
            total += 0 if to == GROUP else count
            expected = [each.texts[user_id] for each in entries], count
            if (found := (self.store.texts(user_id, to), self.store.unread(user_id, to))) != expected:
                raise Violation(f"{user_id} has {found} in {to}, not {expected}")
        if unread.find(self.store.state, keys.user_key(user_id))[0] != total:
            raise Violation(f"the unread total of {user_id} is not {total}")


def run(seed: int, steps: int = 400) -> HistoryStore:
    story = Story(seed)
    for step in range(steps):
        story.step()
        for user_id in USERS:
            story.check(user_id)
        if step % 25 == 0 and (findings := story.store.findings()):
            raise Violation(f"the rows are inconsistent: {findings}")
    return story.store


@pytest.mark.parametrize(
    "seed", [0, *(pytest.param(each, marks=pytest.mark.nightly) for each in range(1, 40))]
)
def test_views_follow_the_model_and_leave_no_rows(seed: int) -> None:
    store = run(seed)
    store.outlast_retention()
    store.settle(8 * DAY_MS)
    owners = *map(keys.user_key, USERS), history_rows.group_log(GROUP).owner
    prefixes = tuple(owner + tag for owner in owners for tag in (b"a", b"h", b"t", b"ub", b"ur"))
    assert [each for each in store.state.rows if each.startswith(prefixes)] == []


@pytest.mark.sampled
@pytest.mark.parametrize(
    ("module", "name", "result"),
    [
        (versions, "keep", False),
        (versions, "note_edit", None),
        (versions, "note_departure", None),
        (versions, "drop", None),
        (removals, "remove_disappeared", 0),
        (gaps, "lengths", ()),
    ],
)
def test_history_view_mutant_is_caught(
    module, name: str, result: object, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(module, name, lambda *_: result)
    with pytest.raises(Violation):
        list(map(run, range(2)))


@pytest.mark.sampled
@pytest.mark.parametrize("name", PACKING_MUTANTS)
def test_history_packing_mutant_is_caught(name: str, monkeypatch: pytest.MonkeyPatch) -> None:
    PACKING_MUTANTS[name](monkeypatch)
    with pytest.raises((Violation, AssertionError)):
        list(map(run, range(2)))
