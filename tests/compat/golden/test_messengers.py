"""The directories and backups of a recorded messenger open whole, and waiting effects arrive exactly once."""

from __future__ import annotations

import asyncio
import io
from pathlib import Path
from typing import Any

import pytest

from kvraft.machine import features
from tests.cluster.support.harness import eventually
from tests.compat.golden.chapters import ABSENT_AFTER, b64
from tests.compat.golden.episodes import Run, cursors, expiring_files, unfinished
from tests.compat.golden.messenger import HOLD_S, OF_NODES, Messenger, facts_of, kind_of, name_of, unpack
from tests.compat.golden.recorded import assert_same
from tests.compat.golden.test_releases import assert_consistent
from tests.compat.releases import LAST, unless_last
from tests.compat.upgrading import finalize, finalize_unless_served, kvctl


async def assert_waiting_messages_arrived_once(m: Messenger, tag: str, near: int, far: int) -> None:
    """Checks `chapters.while_held` by what it sent, independently of the recorded responses."""
    c = m.cast(tag, near, far)
    sent = [f"waiting-{n} {b64(text)}" for n, text in enumerate(("waiting-0", "corrected", "waiting-2"))]
    ann, bob = await m.seen_by(c.ann), await m.seen_by(c.bob)
    direct = f"{c.ann} to {c.bob}"
    queues = [bob[f"queue of phone: {c.team}"], bob[f"queue of phone: {direct}"]]
    queues += [ann[f"queue of tablet: {c.team}"], ann[f"queue of tablet: {direct}"]]
    histories = [bob[f"history: {c.team}"], bob[f"history: {c.ann}"], ann[f"history: {c.bob}"]]
    for texts in (*queues, *([text for text, _ in reversed(each)] for each in histories)):
        assert [text for text in texts if text.startswith("waiting")] == sent
    async with m.cells.admin() as admin:
        await admin.media.download(f"kvraft://media/{c.ann}/picture", file := io.BytesIO(), viewer_id=c.bob)
        assert file.getvalue() == b"picture"


async def assert_absence_and_notifications_continue(m: Messenger) -> None:
    """Checks `chapters.absent_devices` and the chapters after it, independently of the recorded responses."""
    c = m.absent_cast
    assert (await m.call("Admin.GetQuotas", {}))["absent_after"] == ABSENT_AFTER
    await c.send(c.ann, c.bob, "new")
    await c.send(c.ann, c.bob, "new-without-history", keep_history=False)
    await c.do("History.UpdateConversationSettings", **c.talk(c.bob, c.amy), update_mask="muteUntil")
    if m.is_sharded:
        await m.cells.settled()
    queued = await c.queued(c.bob, "web")
    assert "synchronize" in queued
    assert [each for each in queued if each not in ("synchronize", "settings")] == [
        f"{text}-without-history" for text in ("pruned", "omitted", "late", "new")
    ]
    announced: list[str] = []

    async def are_announced() -> bool:  # a lease does not wait for a slow cell
        announced.extend(await c.announce(c.bob, "pager"))
        return len(announced) >= 3

    await eventually(are_announced, "three conversations are announced")
    assert sorted(announced) == ["announced-after-the-mute", "late", "new-without-history"]


async def assert_quotas(m: Messenger, recorded: dict[str, Any]) -> None:
    """Finalization raises those of history if they have the former default."""
    if (await m.cells[0].status(1)).feature_level >= features.LASTING_HISTORY:
        names = ("user_history_bytes", "group_history_bytes")
        recorded = recorded | {name: str(1 << 30) for name in names if recorded[name] == str(64 << 20)}
    assert_same((await m.call("Admin.GetQuotas", {}))["quotas"], recorded, "quotas")


async def assert_whole(m: Messenger, facts: dict[str, Any]) -> None:
    if facts.get("unfinished"):  # recorded from feature level 9
        await unfinished.await_end(m)
    for user, seen in facts["users"].items():
        assert await m.seen_by(user) == seen, user
    if "details" in facts:  # recorded from feature level 3
        for user, details in facts["details"].items():
            assert await m.details_of(user) == details, user
        await assert_quotas(m, facts["quotas"])
        assert await m.drain_changes() == facts["changes"]
    for user, annotated in facts.get("annotations", {}).items():  # recorded from feature level 4
        assert await m.annotations_of(user) == annotated, user
    await assert_waiting_messages_arrived_once(m, "d", 0, 1)
    if m.is_sharded:
        await assert_waiting_messages_arrived_once(m, "e", 1, 0)
    if m.absent_cast.ann in facts["users"]:  # recorded from feature level 6
        await assert_absence_and_notifications_continue(m)
    for run in facts.get("episodes", ()):  # recorded from feature level 7
        await Run(*run).check(m)
    if facts.get("unfinished"):
        await unfinished.check(m)
    for cluster in m.cells:
        async with cluster.admin() as admin:
            await assert_consistent(admin)


def marks_of(archive: Path, source: str) -> list[pytest.MarkDecorator]:
    """The landing gate opens the sharded directories of the first release, and each recording of the last
    one once. Of that sharded recording, it finalizes the directories and restores the backup."""
    version, is_sharded = archive.parent.name, kind_of(archive) == "sharded"
    if is_sharded and source == "directories":
        return [] if version == OF_NODES[0].parent.name else [pytest.mark.release]
    return unless_last(version) if is_sharded or source == "directories" else [pytest.mark.release]


@pytest.mark.parametrize(
    ("archive", "source"),
    [
        pytest.param(archive, source, id=f"{name_of(archive)}-{source}", marks=marks_of(archive, source))
        for archive in OF_NODES
        for source in ("directories", "backup", "finalized")
        if source != "finalized" or archive.parent.name == LAST  # the others are always finalized
    ],
)
def test_users_see_what_they_saw_in_the_release(archive: Path, source: str, tmp_path: Path) -> None:
    facts, m = facts_of(archive), Messenger(tmp_path, kind_of(archive))
    time_s = facts["time"] + 2 * HOLD_S
    unpack(archive, tmp_path, "media", "backup" if source == "backup" else "cell")
    for cell_id in m.cells.clusters if source == "backup" else ():
        m.restore(tmp_path / "backup", time_s, cell_id)

    async def scenario() -> None:
        async with m.running():
            await m.start(time_s)
            if m.is_sharded:
                await kvctl(m.cells[0], "cell", "add", "1", *m.cells.peer_addresses(1))  # its new address
            await (finalize if source == "finalized" else finalize_unless_served)(*m.cells)
            if m.is_sharded:
                await m.cells.settled()
            if source == "backup":
                assert "error" not in await m.call("Media.AdoptMediaStore", {})
            else:  # after a restore, devices reload
                for tag, cursor in facts.get("cursors", {}).items():
                    await cursors.check(m.cast(tag, 0, 1), cursor)
            await assert_whole(m, facts)
            runs = [Run(*each) for each in facts.get("episodes", ())]
            if casts := [
                run.cast(m, expiring_files) for run in runs if run.level >= features.MEDIA_DEFAULT_TTL
            ]:
                await expiring_files.check(m, casts)

    asyncio.run(scenario())
