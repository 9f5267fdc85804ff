"""Records `chapters` on real nodes: `python -m tests.compat.golden.record_messenger FOLDER [KIND...]`.

    single      one secured cell
    sharded     grows from one cell to two
    upgraded    the previous release's `sharded`, finalized and continued
    restored    two cells, of which cell 1 was restored alone

Each archive holds:

    cellN/node1   a data directory after kill -9; on two cells, with waiting outbox entries. In `single`
                  and `sharded`, it has work in progress (`episodes.unfinished`)
    media         the media store
    backup        a backup of the same state
    logs/cellN    the log, continued until those entries were delivered and all data had expired (`logs`)
    states/cellN  the rows with which the log of a restored cell begins
    facts.json    the time of the kill, the final digests, what users saw after the delivery, and the
                  runs of the `episodes`
"""

from __future__ import annotations

import asyncio
import dataclasses
import io
import json
import shutil
import signal
import sys
import tempfile
from collections.abc import Mapping, Sequence
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple

from kvraft.api.limits import NUMBER_MAX
from kvraft.backup import cell_set, parts
from kvraft.version import __version__
from tests.cluster.support.harness import eventually
from tests.compat.golden import chapters, logs
from tests.compat.golden.chapters import DAY_S, Cast
from tests.compat.golden.episodes import Run, cursors, expiring_files, imports, unfinished
from tests.compat.golden.messenger import ARCHIVES, HOLD_S, Messenger, facts_of, pack, unpack

HOST = "127.3.0.1"
"""The shard map keeps the recorded addresses, so they must not be those of another test's nodes."""
HOLD_ID = 1
_PAUSED = {"kinds": ["CHANGE_KIND_ERASURE"], "include_payloads": True, "max_age": f"{30 * DAY_S}s"}
WEEK_S = 7 * DAY_S
"""The interval at which a member asks the cell of a group how much of its history is left."""


class Story(NamedTuple):
    """What a scenario has left."""

    users: list[str]
    large_users: Sequence[str] = ()
    """Those with too much data for `Messenger.seen_by`."""
    starts: Mapping[int, logs.Start] = {}
    """The first state of each restored cell."""
    runs: Sequence[Run] = ()
    """The finished runs of the episodes."""
    cursors: Mapping[str, str] = {}
    """By the tag of their cast, whose far members are in cell 1."""
    has_unfinished_work: bool = False


def _users(casts: list[Cast]) -> list[str]:
    return [user for cast in casts for user in cast.users]


async def _run(m: Messenger, cast: Cast, *chosen: Any) -> None:
    for chapter in chosen:
        await chapter(cast)
        await m.settle()


async def _begin_episodes(m: Messenger, *tags: str) -> list[Run]:
    """Begins a run for each cell, with its near members there."""
    runs = [Run.new(tag, near, 1 - near) for tag, near in zip(tags, m.cells.clusters, strict=False)]
    for run in runs:
        await run.begin(m)
        await expiring_files.record(m, run.cast(m, expiring_files))
    return runs


async def _record_cursor(m: Messenger, tag: str) -> dict[str, str]:
    return {tag: await cursors.record(m, m.cast(tag, 0, 1))}


async def _finish_while_held(m: Messenger, runs: list[Run]) -> None:
    for run in runs:
        await _hold(m)
        await run.finish(m)


async def _pass_time(m: Messenger, time_s: float) -> None:
    """Restarts at a later time, and waits until everything that was due has happened."""
    await m.start(time_s)
    await _quiet(m)


async def _quiet(m: Messenger) -> None:
    revisions = [None]

    async def is_quiet() -> bool:
        await asyncio.sleep(2)  # several rounds of the leaders' periodic tasks
        revisions.append([(await cluster.status(1)).header.revision for cluster in m.cells])
        return revisions[-1] == revisions[-2]

    await eventually(is_quiet, "nothing changes")


async def _hold(m: Messenger) -> None:
    if m.is_sharded:
        await m.cells.call("HoldCells", hold_id=HOLD_ID, duration={"seconds": HOLD_S})


async def _change_old_messages(c: Cast) -> None:
    """They are found in the history, because their deduplication records have expired."""
    for talk, to in (({"peer_id": c.bob}, c.bob), ({"group_id": c.team}, c.team)):
        entries = (await c.do("History.ListHistory", user_id=c.ann, **talk))["entries"]
        (revision,) = (each["revision"] for each in entries if each["message"]["message_id"] == "trims")
        target = c.message(c.ann, to, "trims") | {"revision": revision}
        await c.do("Message.EditMessage", **target, payload=chapters.b64("much later"))
        await c.do("Message.DeleteMessage", **target)


async def _shard(m: Messenger) -> list[Cast]:
    """Adds cell 1 and moves half of the shards there, and later some back and forth."""
    await m.cells.add(1)
    for undo in (False, True):
        await m.cells.call("DrainCell", cell_id=1, undo=undo)
    await m.cells.spread()
    casts = [m.cast("b", 0, 1), m.cast("c", 1, 0)]
    for cast in casts:
        await _run(m, cast, chapters.introduce, *chapters.CHAPTERS)
    for name in (casts[0].bob, casts[1].team):
        await m.cells.move(name, 0)
    await casts[0].send(casts[0].ann, casts[0].bob, "moved")
    for name in (casts[0].bob, casts[1].team):
        await m.cells.move(name, 1)
    return casts


async def _leave_entries_waiting(m: Messenger, casts: list[Cast], runs: list[Run], checked_s: float) -> None:
    """Holds the cells, and causes every effect. Members last asked about their groups at `checked_s`."""
    await m.start(checked_s + WEEK_S - 15)
    await _hold(m)
    await asyncio.sleep(checked_s + WEEK_S + 10 - m.time_s())
    await _hold(m)
    # Only the hold of cell 1 expires, so its responses to these questions have to wait.
    await m.start(m.time_s(1) + HOLD_S + 1, 1)
    await _quiet(m)
    await _hold(m)
    await m.start(m.time_s() + 30, 0)  # the members of the latest groups ask
    for cast in casts:
        await _hold(m)
        await chapters.while_held(cast)
    await _finish_while_held(m, runs)
    await _hold(m)
    await chapters.while_absent(m.absent_cast)
    await _quiet(m)


async def _tell(m: Messenger) -> Story:
    await _pass_time(m, m.time_s())  # a new cluster needs a moment to reach its feature level
    await m.cells[0].provision()
    casts, large = [m.cast("a", 0, 1)], m.cast("q", 0, 1)
    await _run(m, casts[0], chapters.auth, chapters.subscribe, chapters.introduce, *chapters.CHAPTERS)
    async with m.cells.admin() as admin:
        assert [line async for line in admin.admin.export_user(casts[0].ann, note="an audit entry")]
    await _run(m, m.absent_cast, chapters.introduce, chapters.absent_devices)
    if m.is_sharded:
        await (moved := Run.new("a", 0, 1)).begin(m)
        casts += await _shard(m)
        await moved.finish(m)
    for name in ("archive", "worker", "brief"):  # a flood would triple the size of the recording
        await large.do("Change.UpdateSubscription", subscription=_PAUSED | {"name": name})
    await _run(m, large, chapters.introduce, chapters.history_quotas, chapters.full_queue)
    await unfinished.prepare(m)
    await _run(m, large, chapters.subscribe)
    checked_s = m.time_s() + WEEK_S + DAY_S
    await _pass_time(m, checked_s)
    for cast in casts:
        await _run(m, cast, _change_old_messages)
    await _run(m, large, chapters.change_packed_history)
    await _run(m, m.absent_cast, chapters.notifications)
    await _pass_time(m, max(m.time_s(), checked_s + 40))
    late = [m.cast("d", 0, 1), m.cast("e", 1, 0)][: len(m.ahead_s)]
    for cast in late:
        await _run(m, cast, chapters.introduce, chapters.before_the_hold)
    runs, advanced = await _begin_episodes(m, "d", "e"), await _record_cursor(m, "cursor-d")
    if m.is_sharded:
        await _leave_entries_waiting(m, late, runs, checked_s)
    else:
        await runs[0].finish(m)
        await _run(m, late[0], chapters.while_held)
        await _run(m, m.absent_cast, chapters.while_absent)
        await _quiet(m)
    await unfinished.interrupt(m, partial(_hold, m))
    users = _users([*casts, *late, m.absent_cast])
    return Story(users, large.users, runs=runs, cursors=advanced, has_unfinished_work=True)


async def _upgrade(m: Messenger) -> Story:
    """Finalizes while the previous release's outbox entries are still waiting."""
    earlier = [each for each in ARCHIVES if each.name == "sharded.tar.xz" and each.parent.name != __version__]
    facts = facts_of(earlier[-1])
    unpack(earlier[-1], m.cells.directory, "media", "cell")
    await m.start(facts["time"])
    await m.cells.add(1)  # at its new address
    async with m.cells.admin() as admin:
        await admin.cluster.finalize_upgrade()
    await _pass_time(m, m.time_s() + 2 * HOLD_S)
    await m.settle()
    for run in (Run(*each) for each in facts["episodes"]):
        await imports.update(m, run.cast(m, imports))
    cast = m.cast("u", 1, 0)
    await _run(m, cast, chapters.subscribe, chapters.introduce, *chapters.CHAPTERS)
    await _run(m, m.cast("b", 0, 1), chapters.continue_conversations, chapters.absent_devices)
    await m.cells.move(m.cast("b", 0, 1).bob, 0)
    await _pass_time(m, m.time_s() + 2 * HOLD_S)
    runs, advanced = await _begin_episodes(m, "u"), await _record_cursor(m, "cursor-u")
    await _finish_while_held(m, runs)
    await _hold(m)
    # `CHAPTERS` has leased the push entries of the absent cast, so its notifications are no longer known.
    users = [user for user in facts["users"] if user not in m.absent_cast.users]
    return Story([*users, *cast.users], runs=runs, cursors=advanced)


async def _restore_one_cell(m: Messenger) -> Story:
    """Cell 1 loses the messages, memberships, files and the erasure of `chapters.lost_in_a_restore`."""
    await m.start(m.time_s())
    await m.cells.add(1)
    await m.cells.spread()
    casts, late = [m.cast("b", 0, 1), m.cast("c", 1, 0)], [m.cast("d", 0, 1), m.cast("e", 1, 0)]
    await _run(m, casts[0], chapters.auth, chapters.subscribe)
    for cast in casts:
        await _run(m, cast, chapters.introduce, chapters.sessions, chapters.messages, chapters.media)
        await _run(m, cast, chapters.queues)
    await _run(m, m.absent_cast, chapters.introduce, chapters.absent_devices, chapters.notifications)
    runs = await _begin_episodes(m, "d", "e")
    await _hold(m)
    await _back_up(m, backup := m.cells.directory / "earlier")
    await _pass_time(m, m.time_s() + 2 * HOLD_S)
    for cast in casts:
        await _run(m, cast, chapters.lost_in_a_restore)
    await m.stop(signal.SIGKILL, 1)
    shutil.rmtree(m.cells[1].data_directory(1))
    m.restore(backup, m.time_s(), 1, "--rejoin")
    start = logs.start_of(m.cells[1].data_directory(1))
    await m.start(m.time_s(), 1)
    await m.cells.call("RejoinCell", cell_id=1, peer_addresses=m.cells.peer_addresses(1))

    async def has_rejoined() -> bool:
        restore = (await m.cells.call("GetCellRestore", cell_id=1)).restore
        return bool(restore.incarnation) and not restore.waiting and not restore.repairing_cell_ids

    await eventually(has_rejoined, "cell 1 has rejoined")
    for cast in casts:
        await _run(m, cast, chapters.continue_conversations)
    for cast in late:
        await _run(m, cast, chapters.introduce, chapters.before_the_hold)
    for cast in late:
        await _hold(m)
        await chapters.while_held(cast)
    await _finish_while_held(m, runs)
    await _hold(m)
    await chapters.while_absent(m.absent_cast)
    await _quiet(m)
    return Story(_users([*casts, *late, m.absent_cast]), starts={1: start}, runs=runs)


SCENARIOS = {"single": _tell, "sharded": _tell, "upgraded": _upgrade, "restored": _restore_one_cell}


async def _back_up(m: Messenger, path: Path) -> None:
    """Writes what `kvctl backup create` does, but under the hold that is already in effect."""
    files = []
    for cluster in m.cells:
        async with cluster.admin() as admin:
            files.append(b"".join([chunk.data async for chunk in admin.cluster.backup()]))
    _save(files, path)


def _save(files: list[bytes], path: Path) -> None:
    if len(files) == 1:
        path.write_bytes(files[0])
        return
    path.mkdir()
    for cell_id, data in enumerate(files):
        (path / cell_set.file_name(cell_id)).write_bytes(data)
    saved = {
        cell_id: parts.verify(io.BytesIO(data), None, lambda _: None) for cell_id, data in enumerate(files)
    }
    (path / cell_set.MANIFEST).write_bytes(cell_set.manifest_of(HOLD_ID, saved))


async def _record(m: Messenger, kind: str, kept: Path) -> None:
    story = await SCENARIOS[kind](m)
    await _back_up(m, kept / "backup")
    await m.stop(signal.SIGKILL)
    facts: dict[str, Any] = {"time": int(max(map(m.time_s, m.ahead_s))) + 1, "digests": {}}
    shutil.copytree(m.cells.directory / "media", kept / "media")
    for cell_id, cluster in m.cells.clusters.items():
        socket = shutil.ignore_patterns("admin.sock")
        shutil.copytree(cluster.data_directory(1), kept / f"cell{cell_id}" / "node1", ignore=socket)

    m.allow_background_steps(None)
    await _pass_time(m, facts["time"] + 2 * HOLD_S)
    await m.settle()
    facts["users"] = {user: await m.seen_by(user) for user in story.users}
    facts["details"] = {user: await m.details_of(user) for user in (*story.users, *story.large_users)}
    facts["annotations"] = {user: await m.annotations_of(user) for user in story.users}
    facts["quotas"] = (await m.call("Admin.GetQuotas", {})).get("quotas")
    facts["changes"] = await m.drain_changes()
    facts["episodes"], facts["cursors"] = story.runs, story.cursors
    facts["unfinished"] = story.has_unfinished_work
    await _pass_time(m, m.time_s() + 400 * DAY_S)  # everything expires
    digests = [(await cluster.status(1)).state_digest for cluster in m.cells]
    await m.stop(signal.SIGKILL)
    for cell_id, cluster in m.cells.clusters.items():
        start = story.starts.get(cell_id, logs.EMPTY)
        entries = list(logs.of_node(cluster.data_directory(1), start))
        digest = logs.write(kept, f"cell{cell_id}", entries, start.rows)
        assert digest & NUMBER_MAX == digests[cell_id], "the replay differs from the node"
        facts["digests"][f"logs/cell{cell_id}"] = digest
    (kept / "facts.json").write_text(json.dumps(facts, indent=1))


def use_own_host(m: Messenger) -> None:
    for cluster in m.cells if m.is_sharded else ():
        member = cluster.members[1]
        moved = {name: getattr(member, name) for name in ("client_address", "peer_address")}
        cluster.members[1] = dataclasses.replace(
            member, **{name: address.replace("127.0.0.1", HOST) for name, address in moved.items()}
        )


async def _archive(kind: str, directory: Path, folder: Path) -> None:
    m, kept = Messenger(directory / "nodes", kind, can_pause=True), directory / "kept"
    kept.mkdir()
    use_own_host(m)
    async with m.running():
        await _record(m, kind, kept)
    pack(kept, folder / f"{kind}.tar.xz")


def main(folder: Path, *kinds: str) -> None:
    folder.mkdir(parents=True, exist_ok=True)
    for kind in kinds or SCENARIOS:
        with tempfile.TemporaryDirectory() as path:
            asyncio.run(_archive(kind, Path(path), folder))


if __name__ == "__main__":
    main(Path(sys.argv[1]), *sys.argv[2:])
