"""Lets a node's unit write to storage inside a system directory, which it otherwise makes read-only."""

from __future__ import annotations

import json
from collections.abc import Mapping
from pathlib import PurePosixPath

_KEYS = ("backup_directory", "backup_archive_store", "media_store")
_READ_ONLY = [PurePosixPath(each) for each in ("/usr", "/etc", "/boot", "/efi", "/opt/kvraft")]
_PROTECTION = "ProtectSystem=full\n"


def allow_storage(unit: str, settings: Mapping[str, object]) -> str:
    """Returns the text of a unit for a node's settings. systemd inspects each writable path before the start,
    so the unit names only the first level below the system directory, which is the least likely to hang."""
    locations = [PurePosixPath(str(settings.get(key, ""))) for key in _KEYS]
    paths = {
        system.joinpath(*location.relative_to(system).parts[:1])
        for location in locations
        for system in _READ_ONLY
        if location.is_relative_to(system)
    }
    quoted = (json.dumps(f"-{each}", ensure_ascii=False).replace("%", "%%") for each in sorted(paths))
    return unit.replace(_PROTECTION, _PROTECTION + "".join(f"ReadWritePaths={each}\n" for each in quoted))
