"""What end users see of their conversations across two cells, also while a backup holds the cells."""

from __future__ import annotations

import base64
import io
import itertools
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import pytest

from kvraft.backup.cell_set import MANIFEST, file_name, manifest_of
from kvraft.backup.parts import verify
from tests.cluster.backups.test_cell_backup import back_up, restore_cell
from tests.cluster.support.cell_admin import kvctl
from tests.cluster.support.cell_chat import DEVICES, HOLD_ID, ChatCells, Position, User, positions, running
from tests.cluster.support.cells import Cells
from tests.cluster.support.harness import until

PHOTO = b"a photo"
with_and_without_hold = pytest.mark.parametrize("is_held", [False, True], ids=["flowing", "held"])


@pytest.fixture(scope="module")
def site(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ChatCells]:
    with running(Cells(tmp_path_factory.mktemp("cells"), auth=True)) as site:
        site.run(site.cells.move_shards(0, 1, 64))
        yield site


@pytest.mark.parametrize("count", [8, pytest.param(250, marks=pytest.mark.nightly)])
@pytest.mark.parametrize("busy_cell", [pytest.param(0, marks=pytest.mark.nightly), 1])
@with_and_without_hold
def test_cross_cell_reply_is_ordered_after_its_question(
    site: ChatCells, is_held: bool, busy_cell: int, count: int
) -> None:
    """The users take turns to ask. The reply does not wait for the response to the question."""
    ann, bob = users = site.user(0), site.user(1)
    peers = {ann: bob, bob: ann}
    sent, delivered, unread = list[Position](), list[Position](), list[Any]()
    paged = {user: list[Position]() for user in users}
    with (
        site.hold(is_held) as extend_hold,
        site.traffic(busy_cell),
        ann.receiving() as of_ann,
        bob.receiving() as of_bob,
        ThreadPoolExecutor(1) as pool,
    ):
        receive = {ann: of_ann, bob: of_bob}
        for number in range(count):
            asker = users[number % 2]
            question = pool.submit(asker.send, peers[asker], f"question {number}")
            delivered.append(receive[peers[asker]]())
            reply = peers[asker].send(asker, f"reply {number}")
            delivered.append(receive[asker]())
            sent += question.result(), reply
            for user, seen in paged.items():
                seen.extend(positions(user.history(peers[user], after=seen[-1][1] if seen else 0)))
            unread.append((asker.unread(), peers[asker].unread()))
            extend_hold()
        queued = [positions(user.queue("laptop")) for user in users]

    for user in users:
        assert positions(user.history(peers[user], page_size=7)) == sent
        assert positions(user.queue("laptop")) == sent
    assert delivered == paged[ann] == paged[bob] == sent
    assert queued == [sent, sent]
    unread.append((asker.unread(), peers[asker].unread()))
    assert unread == [([1], [0])] * (count + 1)


def text_of(entry: Any) -> str:
    return "deleted" if entry["deleted"] else base64.b64decode(entry["message"]["payload"]).decode()


@pytest.mark.parametrize("kind", ["direct", "group"])
@pytest.mark.parametrize("cell_id", [0, 1])
@with_and_without_hold
def test_users_read_their_own_writes(site: ChatCells, is_held: bool, cell_id: int, kind: str) -> None:
    ann, bob = site.user(cell_id), site.user(1 - cell_id)
    name = bob.id if kind == "direct" else site.new_id(1 - cell_id)
    to = bob if kind == "direct" else name

    def assert_history(*texts: str) -> None:
        assert [text_of(each) for each in ann.history(to) if "event" not in each["message"]] == list(texts)

    def assert_list(text: str) -> None:
        listed = ann.conversations().items()
        assert [(key, text_of(each["lastEntry"]), each["unreadCount"]) for key, each in listed] == [
            (name, text, "0")
        ]

    with site.hold(is_held):
        if kind == "group":
            ann.create_group(name, bob)
            assert ann.groups() == [name]
        # Each kind of read comes first after each kind of write.
        ann.send(to, "1")
        assert_history("1")
        ann.edit(to, "1", "one")
        assert_history("one")
        ann.delete(to, "1")
        assert_history("deleted")
        ann.send(to, "2")
        assert_list("2")
        ann.edit(to, "2", "two")
        assert_list("two")
        ann.delete(to, "2")
        assert_list("deleted")
        ann.send(to, "3")
    assert_history("deleted", "deleted", "3")
    assert_list("3")
    assert ann.groups() == ([name] if kind == "group" else [])


@pytest.mark.parametrize("cell_id", [0, 1])
def test_the_next_owner_of_an_erased_id_inherits_no_message(site: ChatCells, cell_id: int) -> None:
    ann, bob = site.user(cell_id), site.user(1 - cell_id)

    def assert_has_only(own: list[Position]) -> None:
        assert positions(successor.history(bob)) == own
        assert list(successor.conversations()) == [bob.id] * len(own)
        assert [positions(successor.queue(each)) for each in DEVICES] == [[], own]

    with site.hold():
        ann.send(bob, "secret")
        site.admin.admin.erase_user(ann.id)
        successor = User(site, ann.id, is_renewed=True).register()
        assert_has_only([])
    assert_has_only([])
    assert_has_only([successor.send(bob, "hello")])


@pytest.mark.parametrize(("first_cell", "forward_cell"), [(0, 1), (1, 0), (1, 1)])
def test_a_forwarded_file_outlives_its_first_message(
    site: ChatCells, first_cell: int, forward_cell: int
) -> None:
    ann, bob, cy = site.user(0), site.user(first_cell), site.user(forward_cell)
    photo = ann.upload(PHOTO)
    ann.send(bob, "first", photo)
    site.settle()
    with site.hold():
        bob.send(cy, "forward", photo)
        ann.delete(bob, "first")
        during = cy.download(photo)
    assert (during, cy.download(photo)) == (PHOTO, PHOTO)


@with_and_without_hold
def test_a_member_who_blocks_the_sender_cannot_download_the_file(site: ChatCells, is_held: bool) -> None:
    ann, team = site.user(0), site.new_id(0)
    blockers, readers = [site.user(0), site.user(1)], [site.user(0), site.user(1)]
    ann.create_group(team, *blockers, *readers)
    site.settle()
    photo = ann.upload(PHOTO)
    with site.hold(is_held):
        for each in blockers:
            each.call(
                "PUT", f"/v1/users/{each.id}/blocked/{ann.id}", {"scope": "BLOCK_SCOPE_DIRECT_AND_GROUPS"}
            )
        ann.send(team, "photo", photo)
    with ThreadPoolExecutor(4) as pool:  # each 404 takes 1 s, in which a permission could still arrive
        downloads = list(pool.map(lambda each: each.download(photo), blockers + readers))
    assert downloads == [404, 404, PHOTO, PHOTO]


def exchange(ann: User, bob: User, name: str, count: int = 5) -> list[Position]:
    turns = [(ann, bob), (bob, ann)] * count
    return [sender.send(to, f"{name} {number}") for number, (sender, to) in enumerate(turns)]


@contextmanager
def restored(site: ChatCells, saved: Path) -> Iterator[ChatCells]:
    """Restores both cells as a new cluster, and checks its state after the block."""
    cells = Cells(saved.with_name("restored"), joined=False)
    for cell_id, cluster in cells.clusters.items():
        cluster.certificates, cluster.auth = site.cells[0].certificates, site.cells[0].auth
        result = restore_cell(saved, cell_id, cluster, "--accept-resurrection")
        assert result.exit_code == 0, result.output
    with running(cells) as new:
        new.run(cells.add(1))
        new.settle()
        yield new
        new.settle()
        assert new.run(kvctl(cells, "check")).count("no violations") == 2


def assert_chat_continues(site: ChatCells, users: tuple[User, User], acknowledged: list[Position]) -> None:
    """`acknowledged`: the messages from before the backup. Later ones may be lost, but on both sides."""
    ann, bob = (User(site, each.id, is_renewed=True) for each in users)
    history = positions(ann.history(bob))
    assert history == positions(bob.history(ann))
    assert set(acknowledged) <= set(history)
    history += exchange(ann, bob, "after the restore")
    for user, peer in ((ann, bob), (bob, ann)):
        assert positions(user.history(peer)) == history
        queued = positions(user.queue("laptop"))
        assert len(set(queued)) == len(queued)
        assert set(history) <= set(queued)
    assert (ann.unread(), bob.unread()) == ([1], [0])


def test_a_backup_during_a_chat_restores_both_sides(site: ChatCells, tmp_path: Path) -> None:
    pairs, stop = [(site.user(0), site.user(1)) for _ in range(3)], threading.Event()
    sent = {pair: list[Position]() for pair in pairs}

    def write(pair: tuple[User, User], sender: User, to: User) -> None:
        for number in itertools.takewhile(lambda _: not stop.is_set(), itertools.count()):
            sent[pair].append(sender.send(to, f"{sender.id} {number}"))

    with ThreadPoolExecutor(2 * len(pairs)) as pool:
        writers = [pool.submit(write, pair, *users) for pair in pairs for users in (pair, pair[::-1])]
        try:
            until(lambda: min(map(len, sent.values())) >= 10, "every pair has messages")
            acknowledged = {pair: list(sent[pair]) for pair in pairs}
            site.run(back_up(site.cells, tmp_path / "backup"))
        finally:
            stop.set()
        for each in writers:
            each.result()
    with restored(site, tmp_path / "backup") as new:
        for pair in pairs:
            assert_chat_continues(new, pair, acknowledged[pair])


@pytest.mark.sampled
@pytest.mark.parametrize("cell_ids", [(0, 1), (1, 0)], ids=["cell 0 first", "cell 1 first"])
def test_a_backup_during_a_long_hold_restores_both_sides(
    site: ChatCells, tmp_path: Path, cell_ids: tuple[int, int]
) -> None:
    """The users chat between the cells' snapshots, so the second has pending effects of lost messages."""
    users = ann, bob = site.user(0), site.user(1)
    (saved := tmp_path / "backup").mkdir()
    backups = {}

    async def save(cell_id: int) -> None:
        async with site.cells.admin(cell_id) as admin:
            data = b"".join([chunk.data async for chunk in admin.cluster.backup()])
        (saved / file_name(cell_id)).write_bytes(data)
        backups[cell_id] = verify(io.BytesIO(data), None, lambda _: None)

    acknowledged = exchange(ann, bob, "before the hold")
    with site.hold():
        acknowledged += exchange(ann, bob, "during the hold")
        site.run(save(cell_ids[0]))
        between = exchange(ann, bob, "between the snapshots")
        assert positions(ann.history(bob)) == positions(bob.history(ann)) == acknowledged + between
        site.run(save(cell_ids[1]))
    (saved / MANIFEST).write_bytes(manifest_of(HOLD_ID, backups))
    with restored(site, saved) as new:
        assert_chat_continues(new, users, acknowledged)
