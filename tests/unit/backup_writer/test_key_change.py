"""`kvctl backup verify` of an archive whose key has changed."""

from __future__ import annotations

from pathlib import Path

import pytest
from click.testing import Result

from kvraft.backup.archive import catalog
from kvraft.backup.archive.names import Kind
from tests.unit.cli.served import run_at
from tests.unit.restore.sites import Site, World, erase, register


@pytest.mark.parametrize("is_restored", [False, True])
def test_a_sound_archive_passes_and_damage_under_any_key_fails(world: World, is_restored: bool) -> None:
    def verify(key: str, *old: str) -> Result:
        flags = f"--encryption-key={world.root / key}", *(f"--old-key={world.root / each}" for each in old)
        return run_at("127.0.0.1:1", "backup", "verify", world.location, *flags)

    site = world.found()
    if is_restored:
        site.stop()
        site = world.restore()[0]
        site.archive()
    for name in ("first", "second"):
        register(site, name)
        erase(site, name)
        site.archive()
        (world.root / "key").rename(world.root / name)
        (world.root / "key").write_text(name * 8)
        site.archiver._survey_due_s = 0
        world.tick(60_000)
        site.archive()
    newest, every = verify("key"), verify("key", "first", "second")
    assert (newest.exit_code, "Only their checksums" in newest.stderr) == (0, True), newest.output
    assert (every.exit_code, every.stderr) == (0, "")
    assert newest.stdout != every.stdout
    outdated = verify("second", "first")
    assert (outdated.exit_code, "another key" in outdated.stderr) == (1, True)
    oldest = Path(str(world.store), catalog.of_kind(catalog.parse(world.store.listing()), Kind.BASE)[0].name)
    oldest.write_bytes(oldest.read_bytes()[:-8] + bytes(8))
    damaged = verify("key")
    assert (damaged.exit_code, f"{oldest.name} is unusable: the backup is damaged" in damaged.stderr) == (
        1,
        True,
    )


@pytest.mark.parametrize(
    ("story", "exit_code"),
    [("successor", 1), ("created again", 1), ("outlasts", 1), ("runs beside", 0), ("has ended", 0)],
)
def test_a_cluster_with_another_key_fails_verification_if_it_is_related_or_the_newest(
    world: World, story: str, exit_code: int
) -> None:
    def verify(key: str, *flags: str) -> Result:
        return run_at(
            "127.0.0.1:1", "backup", "verify", world.location, f"--encryption-key={world.root / key}", *flags
        )

    def write(site: Site, after_ms: int) -> None:
        world.tick(after_ms)
        register(site, f"user{world.now_ms}")
        site.archive()

    first = world.found()
    if story in ("successor", "created again"):
        first.stop()
    for name in ("other", "wrong"):
        (world.root / name).write_text(name * 8)
    world.flags["backup_key_file"] = str(world.root / "other")
    other = world.restore(port=8001)[0] if story == "successor" else world.found(8001)
    other.archive()
    if story not in ("successor", "created again"):
        write(first, 600_000)
    if story != "has ended":
        write(other, 600_000 if story == "outlasts" else 5_000)
    result = verify("key")
    assert result.exit_code == exit_code, result.output
    assert f"{other.origin.history_id:016x}" in result.stderr
    assert "Only their checksums" not in result.stderr
    assert verify("key", f"--old-key={world.root / 'other'}").exit_code == 0
    assert verify("wrong").exit_code == 1
