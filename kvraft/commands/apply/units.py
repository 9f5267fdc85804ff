"""Replaces an unedited systemd unit with that of the release that is being installed."""

from __future__ import annotations

import hashlib
import json
from collections.abc import Mapping, Sequence
from importlib import resources
from pathlib import Path

from kvraft.api import text_files
from kvraft.commands import init
from kvraft.commands.apply.wheels import Wheels
from kvraft.commands.init.unit_storage import DISABLED, allow_storage, directories_in

_RELEASED = {
    "4ed5a78d99ca1df9",  # kvraft.service of 0.4.0
    "b43f365bc0de9bde",  # 0.5.0 to 0.8.0
    "e9984f3b51e4bc17",  # 0.9.0
    "66b06774d4b94d4c",  # kvraft-gateway.service of 0.4.0
    "8cf1292170c55c2f",  # 0.5.0 to 0.7.0
    "bceeb1ffd66b0b45",  # 0.8.0
    "a2e6d0059c329510",  # 0.9.0
    "495e42d96bbd55b7",  # kvraft-push.service of 0.6.0 to 0.8.0
    "623c90ee4f9c0b83",  # 0.9.0
}
"""The result of `_digest` for the units of earlier releases."""
_WRITABLE = "ReadWritePaths="
_PLACEHOLDERS = {
    "/mnt/backups": ("backup_directory", "backup_archive_store"),
    "/mnt/media": ("media_store",),
}
"""The paths in the node's unit of 0.8.0, which can write nowhere else, and the settings that replace them."""


def generate(name: str, wheels: Wheels, settings: Mapping[str, object]) -> str:
    """Returns the unit that `kvraft init` of these wheels would write. Raises ValueError."""
    return _for_settings(_template(name, wheels), settings)


def is_edited(file: Path, known: Sequence[Wheels], settings: Mapping[str, object]) -> bool:
    """Returns whether the file is the unit of no release and of none of the `known` wheels, or has writable
    paths that do not follow from the settings. Raises OSError, ValueError."""
    if not file.exists():
        return False
    text, own = text_files.read_settings(file), (resources.files(init) / file.name).read_text("utf-8")
    generated = {*_RELEASED, _digest(own), *(_digest(_template(file.name, each)) for each in known)}
    placeholders = "".join(f"{_WRITABLE}-{each}\n" for each in _PLACEHOLDERS)
    expected = (placeholders + _for_settings(own + placeholders, settings)).splitlines()
    has_own_paths = any(each.startswith(_WRITABLE) and each not in expected for each in text.splitlines())
    return has_own_paths or _digest(text) not in generated


def _for_settings(text: str, settings: Mapping[str, object]) -> str:
    for usual, keys in _PLACEHOLDERS.items():
        if paths := [path for key in keys if (path := str(settings.get(key))).startswith("/")]:
            quoted = " ".join(json.dumps(f"-{each}", ensure_ascii=False) for each in paths).replace("%", "%%")
            text = text.replace(f"{_WRITABLE}-{usual}", f"{_WRITABLE}{quoted}")
    return allow_storage(text, directories_in(settings))


def _template(name: str, wheels: Wheels) -> str:
    return wheels.text_of(f"kvraft/commands/init/{name}")


def _digest(unit: str) -> str:
    """Ignores the differences that follow from a node's storage."""
    lines = [each.removeprefix(DISABLED) for each in unit.splitlines() if not each.startswith(_WRITABLE)]
    return hashlib.sha256("\n".join(lines).encode()).hexdigest()[:16]
