"""Lets a node's unit write to storage inside a system directory, which it otherwise makes read-only.

systemd inspects each path in a unit before the start, and waits if it hangs. `ProtectSystem=strict` would
need the storage or one of its parents in `ReadWritePaths`, and any of those can be the mount point.
"""

from __future__ import annotations

import json
from collections.abc import Mapping
from pathlib import PurePosixPath

READ_ONLY_LINES = {each: f"ReadOnlyPaths=-{each}\n" for each in ("/opt/kvraft", "/run", "/var/lib")}
"""The lines that a unit lacks if storage is inside their directory."""
_KEYS = ("backup_directory", "backup_archive_store", "media_store")
_PROTECTION = "ProtectSystem=full\n"
_PROTECTED = [PurePosixPath(each) for each in ("/usr", "/etc", "/boot", "/efi")]


def allow_storage(unit: str, settings: Mapping[str, object]) -> str:
    """Returns the text of a unit for a node's settings. Inside the directories of `ProtectSystem`, it names
    only the first level, which is the least likely to hang."""
    locations = [PurePosixPath(str(settings.get(key, ""))) for key in _KEYS]
    for directory, line in READ_ONLY_LINES.items():
        if any(each.is_relative_to(directory) for each in locations):
            unit = unit.replace(line, "")
    paths = {
        system.joinpath(*location.relative_to(system).parts[:1])
        for location in locations
        for system in _PROTECTED
        if location.is_relative_to(system)
    }
    quoted = (json.dumps(f"-{each}", ensure_ascii=False).replace("%", "%%") for each in sorted(paths))
    return unit.replace(_PROTECTION, _PROTECTION + "".join(f"ReadWritePaths={each}\n" for each in quoted))
