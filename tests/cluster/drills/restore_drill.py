"""The restore drill: `make restore-drill`. End users chat through a gateway on three secured cells.

archive        Users are erased and log out, a shard moves and leaders are killed. One cell is destroyed
               and restored from the log archive, and later all. Devices with the chat SDK take part.
cell, cell-0   One cell is destroyed and restored from a backup.
recover        One cell loses its quorum and is recovered.
"""

from __future__ import annotations

import asyncio
import itertools
import shutil
import sys
import tempfile
import threading
import time
from collections import Counter, defaultdict
from collections.abc import Collection, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from kvraft.backup.archive import catalog
from kvraft.backup.archive.store import open_store
from kvraft.restore.terminal import WORDS
from tests.clients.chat.crowd import Crowd, crowd_of
from tests.cluster.support.archives import newest_history
from tests.cluster.support.cell_admin import back_up, kvctl, restore_cell
from tests.cluster.support.cell_chat import ChatCells, User, positions, running
from tests.cluster.support.cells import Cells
from tests.cluster.support.harness import PATIENCE_S, run, until

BACKUP_SCENARIOS = {"cell": 2, "cell-0": 0, "recover": 2}
"""The cell that each loses."""
LOSS_S_MAX = 30.0
PACE_S = 0.05
PATIENT = f"--timeout={PATIENCE_S}"


@dataclass(frozen=True)
class Sent:
    name: str
    sender: User
    to: User | str
    begun_s: float
    acknowledged_s: float


@dataclass(frozen=True)
class Loss:
    """A period in which these users and groups may lose what was acknowledged."""

    owners: Collection[User | str]
    first_s: float
    last_s: float


def _names(entries: list[Any]) -> list[str]:
    return [name for name, _ in positions(entries) if name]


class Chat:
    """Two users and a group of everybody in each cell."""

    def __init__(self, site: ChatCells, lost_cell: int) -> None:
        self.users = [site.user(cell_id) for cell_id in (0, 0, 1, 1, 2, 2)]
        self.erased = [site.user(cell_id) for cell_id in range(3)]
        self.groups = [site.new_id(cell_id) for cell_id in range(3)]
        for group_id in self.groups:
            self.users[0].create_group(group_id, *self.users[1:], *self.erased)
        self.lost = {*self.users[2 * lost_cell : 2 * lost_cell + 2], self.groups[lost_cell]}
        self.pairs = [(a, b) for a in self.users for b in (*self.users, *self.groups) if a is not b]
        self.losses: list[Loss] = []
        self.sent: list[Sent] = []
        self._numbers = itertools.count()

    def send(self, sender: User, to: User | str, *, may_fail: bool = False) -> None:
        name, begun_s = f"m{next(self._numbers)}", time.time()
        request = {"message": sender.message(to, name), "keepHistory": True, "copyToSender": True}
        answer = sender.ask("POST", "/v1/messages", request)
        is_excused = answer.status >= 500 or (answer.status == 401 and len(self.losses) > 1)  # all were lost
        assert answer.status == 200 or (may_fail and is_excused), answer.body
        if answer.status == 200:
            self.sent.append(Sent(name, sender, to, begun_s, time.time()))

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
            halves = {
                may_fail: [each for each in self.pairs if self.lost.isdisjoint(each) != may_fail]
                for may_fail in (False, True)
            }
            self._writers = [
                pool.submit(write, pairs, may_fail) for may_fail, pairs in halves.items() if pairs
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
        return not any(
            (user in each.owners or sent.to in each.owners)
            and each.first_s <= sent.acknowledged_s
            and sent.begun_s <= each.last_s
            for each in self.losses
        )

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


def _add_cells(site: ChatCells, *nodes: int) -> None:
    for cell_id, count in enumerate(nodes, 1):
        site.run(site.cells.start(cell_id, nodes=count))
        site.run(site.cells.add(cell_id))
        # An even spread would take most of the drill's time.
        site.run(site.cells.move_shards(64 * cell_id, cell_id, 64))


class ArchiveDrill:
    """The short form archives every second, and destroys the cells soon after a moment of rest."""

    def __init__(self, site: ChatCells, crowd: Crowd, archive: Path, load_s: float) -> None:
        self._site, self._cells, self._crowd = site, site.cells, crowd
        self._archive, self._load_s = archive, load_s
        self._chat = Chat(site, lost_cell=2)
        self._logged_out: list[User] = []

    def run(self) -> Iterator[str]:
        site, cells, chat = self._site, self._cells, self._chat
        everybody, of_one_cell = {*chat.users, *chat.groups}, chat.lost
        chat.lost = everybody  # any send may fail while a leader is replaced
        with chat.load():
            for eve in chat.erased[:2]:
                site.admin.admin.erase_user(eve.id)
            moving = chat.users[0].id
            site.run(cells.move(moving, 1, wait=False))
            for cell in (each for each in cells if len(each.members) > 1):
                self._continue()
                site.run(cell.kill(leader := site.run(cell.leader())))
                self._continue()
                site.run(cell.leader())
                cell.start(leader)
            site.run(cells.moved())
            assert site.run(cells.owner(moving)) == 1
        chat.lost = of_one_cell
        yield self._lose(2)
        chat.lost = everybody
        yield self._lose(0, 1, 2)
        site.run(kvctl(cells, "check", PATIENT))

    def _continue(self) -> None:
        self._chat.continue_for(10)
        self._crowd.chat()

    def _lose(self, *cell_ids: int) -> str:
        site, cells, chat, is_whole = self._site, self._cells, self._chat, len(cell_ids) > 1
        users = [site.user(cell_id) for cell_id in cell_ids]
        for user in users:
            site.admin.push.set_token(user.id, "laptop", f"token of {user.id}", provider="example")
        self._crowd.save()
        site.settle()
        saved_s = self._archived()
        with chat.load():
            while time.time() < saved_s + self._load_s:
                self._continue()
            self._continue()
            site.admin.admin.erase_user(chat.erased[2].id)
            for user in users:
                site.admin.sessions.revoke(user.id, "laptop")
            self._logged_out += users
            if is_whole:  # no cell will be left to remember them
                self._archived()
            self._continue()
            lost_s = time.time()
            for cell_id in cell_ids:
                site.run(cells[cell_id].kill(*cells[cell_id].node_ids))
            chat.losses.append(Loss(chat.lost, max(saved_s, lost_s - LOSS_S_MAX), time.time()))
            if not is_whole:
                chat.continue_for(10)
            self._crowd.chat()
            report = self._restore(cell_ids)
            outage_s = time.time() - lost_s
            if is_whole:
                site.run(asyncio.to_thread(cells[0].auth.provision, cells.endpoints, timeout_s=PATIENCE_S))
                assert chat.users[0].ask("GET", f"/v1/users/{chat.users[0].id}/groups").status == 401
                for user in chat.users:
                    user.log_in()
        self._verify()
        return f"cells {cell_ids}: {len(chat.sent)} messages so far, an outage of {outage_s:.0f} s\n{report}"

    def _archived(self) -> float:
        """Waits until every cell can be restored to this moment, and returns it."""
        now_s, store = time.time(), open_store(str(self._archive), "test")

        def reaches(cell_id: int) -> bool:
            history = newest_history(store, cell_id)
            return any(last_ms > now_s * 1_000 for _, last_ms in catalog.ranges(history))

        until(lambda: all(map(reaches, range(3))), "the archive reaches the present")
        return now_s

    def _restore(self, cell_ids: Sequence[int]) -> str:
        cells, is_whole = self._cells, len(cell_ids) > 1
        flags = ["--until=latest", f"--encryption-key={self._archive / 'key'}"]
        for cell_id in cell_ids:
            for node_id in cells[cell_id].node_ids:
                shutil.rmtree(cells[cell_id].data_directory(node_id))
            new = cells.rebuild(cell_id, same_addresses=True)
            result = restore_cell(self._archive, cell_id, new, *flags, *(() if is_whole else ["--rejoin"]))
            assert result.exit_code == 0, result.output
        for cell_id in cell_ids:
            self._site.run(cells.boot(cells[cell_id]))
        return self._site.run(kvctl(cells, "cell", "rejoin", ",".join(map(str, cell_ids)), PATIENT))

    def _verify(self) -> None:
        chat, admin = self._chat, self._site.admin
        for sender, to in chat.pairs:
            chat.send(sender, to)
        for user in self._logged_out:
            chat.users[0].send(user, f"after {len(chat.losses)} restores")
        self._crowd.chat()
        self._site.settle()
        chat.verify()
        chat.verify_erased()
        self._crowd.verify()
        for user in self._logged_out:
            path = f"/v1/users/{user.id}/devices/laptop/messages"
            assert user.ask("GET", path, device="laptop").status == 401
            assert admin.push.tokens(user.id).tokens == ()
        assert admin.push.lease().entries == ()


def archive_drill(directory: Path, *, is_long: bool) -> str:
    """Raises AssertionError, or returns a summary."""
    (archive := directory / "backups").mkdir()
    (archive / "key").write_bytes(bytes(range(32)))
    flags = [
        f"--backup-key-file={archive / 'key'}",
        f"--backup-archive-store={archive}",
        "--backup-volume=test",
    ]
    flags.append(f"--backup-archive-interval-ms={'10s' if is_long else '1s'}")
    with running(Cells(directory / "cells", cells=1, nodes=3, auth=True, flags=flags)) as site:
        _add_cells(site, *((3, 3) if is_long else (1, 1)))
        with crowd_of(site, directory) as crowd:
            return "\n".join(ArchiveDrill(site, crowd, archive, 2 * LOSS_S_MAX * is_long).run())


def backup_drill(directory: Path, scenario: str) -> str:
    """Raises AssertionError, or returns a summary."""
    lost, cells = BACKUP_SCENARIOS[scenario], Cells(directory, cells=1, nodes=3, auth=True)
    saved, erasures, healthy = directory / "monday", directory / "erasures.jsonl", 1
    with running(cells) as site:
        _add_cells(site, 1, 3 if lost == 2 else 1)
        chat, old = Chat(site, lost), cells[lost]
        with chat.load():
            chat.continue_for(40)
            saved_s = time.time()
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
            chat.losses.append(Loss(chat.lost, saved_s, lost_s := time.time()))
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
            outage_s = time.time() - lost_s
            chat.continue_for(20)
        for sender, to in chat.pairs:
            chat.send(sender, to)
        site.settle()
        chat.verify()
        chat.verify_erased()
        site.run(kvctl(cells, "check", PATIENT))
        site.run(kvctl(cells, "status", "--all-cells", "--check"))
        site.run(back_up(cells, directory / "wednesday"))
    during = sum(0 < each.acknowledged_s - lost_s < outage_s for each in chat.sent)
    return (
        f"{scenario}: {len(chat.sent)} messages, {during} of them in the outage of {outage_s:.0f} s\n{report}"
    )


if __name__ == "__main__":
    for name in sys.argv[1:] or ["archive"]:
        with tempfile.TemporaryDirectory() as scratch:
            path = Path(scratch)
            print(archive_drill(path, is_long=True) if name == "archive" else backup_drill(path, name))
