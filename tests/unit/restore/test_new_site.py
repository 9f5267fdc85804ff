"""`kvraft init --restore --from --dry-run`."""

from __future__ import annotations

import pytest

from tests.unit.commands.test_init import init
from tests.unit.restore.sites import World


@pytest.mark.parametrize(
    ("exists", "flags", "exit_code", "printed"),
    [(True, [], 0, "Plan for cell 0"), (False, ["--systemd"], 2, "name localhost")],
    ids=["on this machine", "with systemd"],
)
def test_dry_run_leaves_no_files(
    world: World, exists: bool, flags: list[str], exit_code: int, printed: str
) -> None:
    world.found().stop()
    if exists:
        (world.root / "copy").mkdir()
    before = sorted(world.root.rglob("*"))
    source = f"--from={world.location}", f"--encryption-key={world.root / 'key'}"
    result = init(world.root / "copy", "localhost:8001", "--restore=latest", "--dry-run", *source, *flags)
    assert (result.exit_code, printed in result.output) == (exit_code, True), result.output
    assert sorted(world.root.rglob("*")) == before
