"""The log archives of every release restore what that release restored from them."""

from __future__ import annotations

import asyncio
from pathlib import Path
from typing import Any

import pytest

from tests.compat.golden import archives
from tests.compat.golden.archives import LOG_ARCHIVES, Target
from tests.compat.golden.chapters import b64, name_in
from tests.compat.golden.episodes import Run
from tests.compat.golden.messenger import facts_of, kind_of, name_of, unpack
from tests.compat.golden.recorded import assert_same
from tests.compat.golden.test_messengers import assert_absence_and_notifications_continue
from tests.compat.golden.test_releases import assert_consistent
from tests.compat.releases import unless_last

PERIODS = {
    ("plain", "earlier"): ("a", "a", "a"),
    ("plain", "latest"): ("ab", "a", "b"),
    ("restored", "before the restore"): ("ab", "a", "b"),
    ("restored", "after the restore"): ("ac", "ac", "ac"),
    ("restored", "latest"): ("ac", "ac", "a"),
    ("rekeyed", "old key"): ("a", "a", "a"),
    ("rekeyed", "new key"): ("ab", "ab", "b"),
    ("rekeyed", "latest"): ("ab", "ab", ""),
    ("sharded", "earlier"): ("a", "a", "a"),
    ("sharded", "latest"): ("ab", "a", "b"),
}
"""The casts of `record_archives` that a restore has, those that have lost access, and those with a group."""
UNSETTLED = ("0.5.0", "restored", "before the restore")
"""0.5.0 also deletes the principals and issuers that only the abandoned history had. That is no promise, so
the auth configuration of the last cast is not compared."""


def assert_story(found: dict[str, Any], present: str, withdrawn: str, with_group: str) -> None:
    """Checks a restore by what was written, independently of the recorded responses."""
    assert found["keys"] == [[b64(f"chat/{tag}"), b64(tag)] for tag in present]
    for tag in present:
        ann, bob, eve = (
            name_in(cell, f"{name}-{tag}") for cell, name in ((0, "ann"), (1, "bob"), (1, "eve"))
        )
        seen, has_access = found["users"][bob], tag not in withdrawn
        texts = [f"typo {b64('corrected')}", f"hi {b64('hi')}", f"hello {b64('hello')}"]
        assert [text for text, _ in seen[f"history: {ann}"]] == texts
        assert bool(seen["groups"]) == (tag in with_group)
        assert [found["users"][eve] is not None, "tablet" in seen["devices"]] == [has_access] * 2


def assert_auth(found: dict[str, Any], expected: dict[str, Any], tags: str, withdrawn: str) -> None:
    principals = {each["name"] for each in found["principals"]}
    for tag in tags:
        assert (f"kept-{tag}" in principals, f"former-{tag}" in principals) == (True, tag not in withdrawn)
    assert_same(found, expected, "auth")


def without(auth: dict[str, Any], tag: str) -> dict[str, Any]:
    lists = ("roles", "principals", "issuers")
    return auth | {name: [x for x in auth[name] if not x["name"].endswith(f"-{tag}")] for name in lists}


def marks_of(archive: Path, name: str) -> list[pytest.MarkDecorator]:
    """The landing gate has a short restore of every release, and the latest time of each archive of the last
    one. It also restores that release's plain archive to an earlier time."""
    if (kind_of(archive), name) == ("plain", "latest"):
        return []
    if kind_of(archive) != "plain" and name != "latest":
        return [pytest.mark.release]
    return unless_last(archive.parent.name)


@pytest.mark.parametrize(
    ("archive", "name"),
    [
        pytest.param(archive, name, id=f"{name_of(archive)}-{name}", marks=marks_of(archive, name))
        for archive in LOG_ARCHIVES
        for kind, name in PERIODS
        if kind == kind_of(archive)
    ],
)
def test_released_archive_restores_the_same_data(archive: Path, name: str, tmp_path: Path) -> None:
    facts, recording = facts_of(archive), tmp_path / "recording"
    target, expected = Target(*facts["restores"][name]["target"]), facts["restores"][name]["contents"]
    unpack(archive, recording, "")

    async def scenario() -> None:
        async with archives.messenger(tmp_path / "nodes", kind_of(archive)).running() as m:
            await archives.restore_all(m, recording, target, facts["time"])
            found = await archives.contents(m, facts["users"])
            present, withdrawn, with_group = PERIODS[kind_of(archive), name]
            assert_story(found, present, withdrawn, with_group)
            assert found["users"] == expected["users"]
            auth = found["auth"], expected["auth"]
            if (archive.parent.name, kind_of(archive), name) == UNSETTLED:
                auth, present = [without(each, present[-1]) for each in auth], present[:-1]
            assert_auth(*auth, present, withdrawn)
            if m.absent_cast.ann in facts["users"]:  # recorded from feature level 6
                await assert_absence_and_notifications_continue(m)
            for run in facts.get("episodes", ()):  # recorded from feature level 7
                await Run(*run).check(m)
            for cluster in m.cells:
                async with cluster.admin() as admin:
                    await assert_consistent(admin)

    asyncio.run(scenario())
