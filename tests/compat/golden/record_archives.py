"""Records the log archives of real nodes: `python -m tests.compat.golden.record_archives FOLDER [KIND...]`.

    plain       one secured cell
    restored    continued after a restore to an earlier time, so it has two histories
    rekeyed     continued under a new key
    sharded     two cells with shard moves, continued after cell 1 was restored alone

Each recording holds the archive's store, its keys, and in `facts.json` what this version restores from it.
"""

from __future__ import annotations

import asyncio
import json
import os
import shutil
import signal
import sys
import tempfile
import time
from datetime import UTC, datetime
from pathlib import Path

from tests.cluster.support.harness import eventually
from tests.compat.golden import archives, chapters
from tests.compat.golden.archives import KEY, OLD_KEY, STORE, Target
from tests.compat.golden.chapters import DAY_S, Cast, b64
from tests.compat.golden.episodes import Run, logins
from tests.compat.golden.messenger import Messenger, pack
from tests.compat.golden.record import JWKS
from tests.compat.golden.record_messenger import use_own_host
from tests.unit.cli.served import run_at

LATEST = Target("latest")
RUN = Run.new("a", 0, 1)


class Story:
    """An archiving cluster, with a new cast for each period."""

    def __init__(self, m: Messenger, kept: Path) -> None:
        self.m, self.kept = m, kept
        self.casts: list[Cast] = []

    async def add(self) -> None:
        """Writes what a restore to an earlier time loses."""
        self.casts.append(c := self.m.cast("abc"[len(self.casts)], 0, 1))
        await chapters.introduce(c)
        await c.do("Kv.Put", key=b64(f"chat/{c.tag}"), value=b64(c.tag))
        role = {"name": f"role-{c.tag}", "grants": [{"access": "ACCESS_WRITE", "users": "*"}]}
        await c.do("Auth.UpdateRole", role=role)
        for name in ("kept", "former"):
            await c.do("Auth.UpdatePrincipal", principal={"name": f"{name}-{c.tag}", "roles": [role["name"]]})
        issuer = {"name": f"issuer-{c.tag}", "audience": "chat", "jwks": JWKS, "user_id_prefix": f"{c.tag}:"}
        await c.do("Auth.UpdateIssuer", issuer=issuer)
        for to in (c.bob, c.team):
            revision = await c.send(c.ann, to, "typo")
            await c.do("Message.EditMessage", **c.message(c.ann, to, "typo"), payload=b64("corrected"))
            await c.react(c.ann, to, revision, "👍")
        await c.send(c.eve, c.ann, "from-an-erased-user")

    async def withdraw(self) -> None:
        """Takes access away from the last cast, which no restore undoes. Then deletes a group by mistake."""
        c = self.casts[-1]
        await c.do("Admin.EraseUser", user_id=c.eve)
        await c.do("Admin.SuspendUser", user_id=c.zoe, end_time=c.at(DAY_S))
        await c.do("Session.RevokeSessions", user_id=c.ann, device_id="tablet")
        await c.do("Session.RemoveDevice", user_id=c.bob, device_id="tablet")
        await c.do("Auth.DeletePrincipal", principal=f"former-{c.tag}")
        await c.do("Auth.DeleteIssuer", issuer=f"issuer-{c.tag}")
        role = {"name": f"role-{c.tag}", "grants": [{"access": "ACCESS_READ", "users": "*"}]}
        await c.do("Auth.UpdateRole", role=role)
        await c.do("Group.DeleteGroup", group_id=c.team)

    async def add_and_withdraw(self) -> Target:
        """Returns a time in between."""
        await self.add()
        between = await self.mark()
        await self.withdraw()
        return between

    async def mark(self) -> Target:
        """Returns a time between two writes, once the archive of every cell has passed it."""
        if self.m.is_sharded:
            await self.m.cells.settled()
        now = datetime.fromtimestamp(int(time.time()) + 2, UTC)

        async def has_passed() -> bool:
            listed = run_at(self.m.cells.endpoints, "backup", "list", str(self.kept / STORE), "-o", "json")
            periods = map(json.loads, listed.stdout.splitlines())
            passed = {each["cell_id"] for each in periods if datetime.fromisoformat(each["last_time"]) > now}
            return passed == set(self.m.cells.clusters)

        await eventually(has_passed, "the archive has every write")
        return Target(now.isoformat())

    async def restore(self, cell_id: int, target: Target, *flags: str) -> None:
        await self.m.stop(signal.SIGKILL, cell_id)
        shutil.rmtree(self.m.cells[cell_id].data_directory(1))
        archives.restore(self.m, cell_id, self.kept, target, time.time(), *flags)
        await self.m.start(time.time(), cell_id)


async def _plain(story: Story) -> dict[str, Target]:
    earlier = await story.add_and_withdraw()
    await story.add()
    return {"earlier": earlier}


async def _restored(story: Story) -> dict[str, Target]:
    earlier = (await _plain(story))["earlier"]
    abandoned = await story.mark()
    await story.restore(0, earlier)
    return {"before the restore": abandoned, "after the restore": await story.add_and_withdraw()}


async def _rekeyed(story: Story) -> dict[str, Target]:
    await story.add()
    earlier = await story.mark()
    await story.m.stop(signal.SIGTERM)
    (story.kept / KEY).rename(story.kept / OLD_KEY)
    (story.kept / KEY).write_bytes(os.urandom(32))
    await story.m.start(time.time())
    await story.mark()
    await story.withdraw()
    return {"old key": earlier._replace(key=OLD_KEY), "new key": await story.add_and_withdraw()}


async def _sharded(story: Story) -> dict[str, Target]:
    await story.add()
    earlier = await story.mark()
    await story.m.cells.move(story.casts[0].eve, 0)  # her erasure is not recorded in the cell that had her
    await story.withdraw()
    await story.mark()
    await story.restore(1, LATEST, "--rejoin")
    await archives.rejoin(story.m, 1)
    await story.add()
    return {"earlier": earlier}


STORIES = {"plain": _plain, "restored": _restored, "rekeyed": _rekeyed, "sharded": _sharded}


async def _record(kind: str, directory: Path, folder: Path) -> None:
    kept = directory / "kept"
    (kept / STORE).mkdir(parents=True)
    (kept / KEY).write_bytes(os.urandom(32))
    flags = [
        f"--backup-archive-store={kept / STORE}",
        "--backup-volume=test",
        f"--backup-key-file={kept / KEY}",
    ]
    m = archives.messenger(directory / "nodes", kind, *flags, "--backup-archive-interval-ms=1s")
    use_own_host(m)
    story = Story(m, kept)
    async with m.running():
        await m.start(time.time())
        await m.cells[0].provision()
        if m.is_sharded:
            await m.cells.add(1)
            await m.cells.spread()
        for chapter in (chapters.introduce, chapters.absent_devices, chapters.notifications):
            await chapter(m.absent_cast)
        await chapters.while_absent(m.absent_cast)
        await RUN.begin(m)
        await RUN.finish(m, *(each for each in RUN.episodes if each is not logins))
        targets = await STORIES[kind](story) | {"latest": LATEST}
        await RUN.finish(m, logins)  # no restore to an earlier time undoes a removal or a theft
        await story.mark()

    users = [user for cast in (*story.casts, m.absent_cast) for user in cast.users]
    facts = {"time": int(time.time()) + 60, "users": users, "episodes": [RUN], "restores": {}}
    for name, target in targets.items():
        async with archives.messenger(directory / name, kind).running() as new:
            await archives.restore_all(new, kept, target, facts["time"])
            facts["restores"][name] = {"target": target, "contents": await archives.contents(new, users)}
    (kept / "facts.json").write_text(json.dumps(facts, indent=1))
    pack(kept, folder / f"{kind}.tar.xz")


def main(folder: Path, *kinds: str) -> None:
    folder.mkdir(parents=True, exist_ok=True)
    for kind in kinds or STORIES:
        with tempfile.TemporaryDirectory() as path:
            asyncio.run(_record(kind, Path(path), folder))


if __name__ == "__main__":
    main(Path(sys.argv[1]), *sys.argv[2:])
