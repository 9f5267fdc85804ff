"""Which systemd units `kvraft apply` may replace."""

from __future__ import annotations

from importlib import resources
from pathlib import Path

import pytest

from kvraft.commands import init
from kvraft.commands.apply.units import is_edited
from kvraft.commands.init.unit_storage import allow_storage


@pytest.mark.parametrize("storage", ["/mnt/backups", "/var/lib/backups", "/usr/local/backups"])
def test_a_writable_path_is_an_edit_unless_it_follows_from_the_settings(tmp_path: Path, storage: str) -> None:
    unit = tmp_path / "kvraft.service"
    settings = {"backup_directory": storage}
    text = allow_storage((resources.files(init) / unit.name).read_text(), settings)
    unit.write_text(text)
    assert not is_edited(unit, [], settings)
    unit.write_text(text.replace("UMask=", "ReadWritePaths=/var/lib/rclone\nUMask="))
    assert is_edited(unit, [], settings)
