"""Commands, flags, settings, exit codes, routes, reasons and metrics of every release still exist."""

from __future__ import annotations

import click
import pytest

from tests.compat import surface
from tests.compat.releases import COMMITS


def _breaks(version: str) -> list[str]:
    released = set((surface.FROZEN / version / "surface.txt").read_text().splitlines())
    return surface.breaks(released, surface.facts())


def test_every_release_is_frozen() -> None:
    assert {each.name for each in surface.FROZEN.iterdir()} == set(COMMITS)


@pytest.mark.parametrize("version", COMMITS)
def test_the_surface_of_a_release_is_kept(version: str) -> None:
    assert _breaks(version) == []


def test_a_removed_flag_and_a_new_required_flag_are_detected(monkeypatch: pytest.MonkeyPatch) -> None:
    serve = surface.kvraft_command.commands["serve"]
    kept = [each for each in serve.params if "--segment-bytes" not in each.opts]
    monkeypatch.setattr(serve, "params", [*kept, click.Option(["--zone"], required=True)])
    assert _breaks("0.2.0") == [
        "new: command kvraft serve requires --zone",
        "removed: command kvraft serve --segment-bytes VALUE",
    ]


def test_a_removed_config_key_is_detected(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delitem(surface.FORMER_KEYS, "members")
    assert _breaks("0.1.0") == ["removed: config members", "removed: variable KVRAFT_MEMBERS"]
