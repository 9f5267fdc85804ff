"""The drill for the loss of one cell: `make cell-restore-drill`.

End users chat through a gateway on three secured cells. The cluster is backed up, users are erased, and one
cell is destroyed. The others are backed up again, and only the lost cell is restored or recovered.
"""

from __future__ import annotations

import itertools
import shutil
import sys
import tempfile
import threading
import time
from collections import Counter, defaultdict
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import dataclass
from enum import IntEnum
from pathlib import Path
from typing import Any

from kvraft.rescue.terminal import WORDS
from tests.cluster.cell_admin import back_up, kvctl, restore_cell
from tests.cluster.cell_chat import Site, User, positions, running
from tests.cluster.cells import Cells
from tests.cluster.harness import PATIENCE_S, run, until

SCENARIOS = {"cell": 2, "cell-0": 0, "recover": 2}
"""The cell that each loses."""
PACE_S = 0.05
PATIENT = f"--timeout={PATIENCE_S}"


class Phase(IntEnum):
    BEFORE_BACKUP = 0
    AT_RISK = 1
    """The lost cell may lose what it has accepted."""
    OUTAGE = 2
    REJOINED = 3


@dataclass(frozen=True)
class Sent:
    name: str
    sender: User
    to: User | str
    begun: Phase
    acknowledged: Phase


def _names(entries: list[Any]) -> list[str]:
    return [name for name, _ in positions(entries) if name]


class Chat:
    """Two users and a group of everybody in each cell."""

    def __init__(self, site: Site, lost_cell: int) -> None:
        self.users = [site.user(cell_id) for cell_id in (0, 0, 1, 1, 2, 2)]
        self.erased = [site.user(cell_id) for cell_id in range(3)]
        self.groups = [site.new_id(cell_id) for cell_id in range(3)]
        for group_id in self.groups:
            self.users[0].create_group(group_id, *self.users[1:], *self.erased)
        self.lost = {*self.users[2 * lost_cell : 2 * lost_cell + 2], self.groups[lost_cell]}
        self.pairs = [(a, b) for a in self.users for b in (*self.users, *self.groups) if a is not b]
        self.phase = Phase.BEFORE_BACKUP
        self.sent: list[Sent] = []
        self._numbers = itertools.count()

    def send(self, sender: User, to: User | str, *, may_fail: bool = False) -> None:
        name, begun = f"m{next(self._numbers)}", self.phase
        request = {"message": sender.message(to, name), "keepHistory": True, "copyToSender": True}
        answer = sender.ask("POST", "/v1/messages", request)
        assert answer.status == 200 or (may_fail and answer.status >= 500), (self.phase, answer.body)
        if answer.status == 200:
            self.sent.append(Sent(name, sender, to, begun, self.phase))

    @contextmanager
    def load(self) -> Iterator[None]:
        """Everybody writes to everybody. No send may fail that does not need the lost cell."""
        stop = threading.Event()

        def write(pairs: Sequence[tuple[User, User | str]], may_fail: bool) -> None:
            for sender, to in itertools.cycle(pairs):
                if stop.wait(PACE_S):
                    return
                self.send(sender, to, may_fail=may_fail)

        with ThreadPoolExecutor() as pool:
            self._writers = [
                pool.submit(write, [each for each in self.pairs if self.lost.isdisjoint(each)], False),
                pool.submit(write, [each for each in self.pairs if not self.lost.isdisjoint(each)], True),
            ]
            try:
                yield
            finally:
                stop.set()
            for writer in self._writers:
                writer.result()

    def continue_for(self, count: int) -> None:
        """Waits for further acknowledgements."""
        wanted = len(self.sent) + count
        until(lambda: len(self.sent) >= wanted or any(each.done() for each in self._writers), "more messages")
        for writer in self._writers:
            assert not writer.done(), writer.result()

    def must_have(self, user: User, sent: Sent) -> bool:
        """Whether an acknowledged message has to be in a recipient's queue."""
        if user not in self.lost and sent.to not in self.lost:
            return True
        return sent.acknowledged is Phase.BEFORE_BACKUP or sent.begun >= Phase.OUTAGE

    def verify(self) -> None:
        for user in self.users:
            names = _names(user.queue("phone"))
            assert not [name for name, count in Counter(names).items() if count > 1], user.id
            expected = defaultdict[tuple[User, User | str], list[str]](list)
            for sent in self.sent:
                is_recipient = sent.to is user or (sent.to in self.groups and sent.sender is not user)
                if is_recipient and self.must_have(user, sent):
                    expected[sent.sender, sent.to].append(sent.name)
            for (sender, to), wanted in expected.items():
                conversation = sender if to is user else to
                history = _names(user.history(conversation))
                assert len(history) == len(set(history)), (user.id, history)
                for found in (names, history):
                    assert [name for name in found if name in wanted] == wanted, (
                        user.id,
                        sender.id,
                        wanted,
                        found,
                    )
            assert sorted(user.groups()) == sorted(self.groups)

    def verify_erased(self) -> None:
        for eve in self.erased:
            assert eve.ask("GET", f"/v1/users/{eve.id}/groups").status == 401
            request = {"message": self.users[0].message(eve, "hello")}
            assert self.users[0].ask("POST", "/v1/messages", request).status == 404
        for group_id in self.groups:
            members = self.users[0].call("GET", f"/v1/groups/{group_id}/members")["members"]
            assert {each["userId"] for each in members} == {user.id for user in self.users}


def drill(directory: Path, scenario: str) -> str:
    """Raises AssertionError, or returns a summary."""
    lost, cells = SCENARIOS[scenario], Cells(directory, cells=1, nodes=3, auth=True)
    saved, erasures, healthy = directory / "monday", directory / "erasures.jsonl", 1
    with running(cells) as site:
        for cell_id in (1, 2):
            site.run(cells.start(cell_id, nodes=3 if cell_id == lost else 1))
            site.run(cells.add(cell_id))
        # An even spread would take most of the drill's time.
        for cell_id in (1, 2):
            site.run(cells.move_shards(64 * cell_id, cell_id, 64))
        chat, old = Chat(site, lost), cells[lost]
        with chat.load():
            chat.continue_for(40)
            chat.phase = Phase.AT_RISK
            if scenario == "recover":
                survivor = site.run(old.followers())[0]
                index = site.run(old.status(site.run(old.leader()))).commit_index
                until(
                    lambda: site.run(old.status(survivor)).applied_index >= index, "the survivor catches up"
                )
                site.run(old.kill(survivor))
            else:
                site.run(back_up(cells, saved, PATIENT))
            # The list lacks the erasures that follow, which only the other cells remember.
            site.run(kvctl(cells, "audit", "export", "-f", erasures, PATIENT))
            chat.continue_for(20)
            for eve in chat.erased:
                site.admin.admin.erase_user(eve.id)
            chat.continue_for(40)

            site.run(old.kill(*(node_id for node_id, each in old.processes.items() if each.poll() is None)))
            chat.phase, lost_s = Phase.OUTAGE, time.monotonic()
            site.run(back_up(cells, directory / "tuesday", "--allow-partial", at=healthy, exit_code=10))
            chat.continue_for(20)
            if scenario == "recover":
                old.members = {survivor: old.members[survivor]}
                site.run(
                    run(
                        "kvraft",
                        "recover",
                        old.data_directory(survivor),
                        "--unsafe-new-cluster",
                        "--yes",
                        WORDS,
                    )
                )
                old.start(survivor)
                site.run(old.leader())
            else:
                for node_id in old.node_ids:
                    shutil.rmtree(old.data_directory(node_id))
                new = cells.rebuild(lost, nodes=3)
                result = restore_cell(saved, lost, new, "--rejoin", f"--erasures={erasures}")
                assert result.exit_code == 0, result.output
                site.run(cells.boot(new))
            report = site.run(
                kvctl(cells, "cell", "rejoin", str(lost), *cells.peer_addresses(lost), at=healthy)
            )
            chat.phase, outage_s = Phase.REJOINED, time.monotonic() - lost_s
            chat.continue_for(20)
        for sender, to in chat.pairs:
            chat.send(sender, to)
        site.settle()
        chat.verify()
        chat.verify_erased()
        site.run(kvctl(cells, "check", PATIENT))
        site.run(kvctl(cells, "status", "--all-cells", "--check"))
        site.run(back_up(cells, directory / "wednesday"))
    during = sum(each.acknowledged is Phase.OUTAGE for each in chat.sent)
    return (
        f"{scenario}: {len(chat.sent)} messages, {during} of them in the outage of {outage_s:.0f} s\n{report}"
    )


if __name__ == "__main__":
    for name in sys.argv[1:] or SCENARIOS:
        with tempfile.TemporaryDirectory() as scratch:
            print(drill(Path(scratch), name), flush=True)
