"""Lets a node's unit write to storage inside a system directory, which it otherwise makes read-only.

systemd inspects each path in a unit before the start, and waits if it hangs. `ReadWritePaths` would have to
name the storage or one of its parents, and any of those can be the mount point. The line that protects the
directory is therefore turned into a comment. install.sh does the same for a symbolic link.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from pathlib import PurePosixPath

DISABLED = "# Disabled for the storage of backups or media: "
"""Tells such a line from one that the operator has disabled."""
STORAGE_KEYS = ("backup_directory", "backup_archive_store", "media_store")
_PROTECTIONS = {
    "ProtectSystem=full": ("/usr", "/etc", "/boot", "/efi"),
    **{f"ReadOnlyPaths=-{each}": (each,) for each in ("/etc/kvraft", "/opt/kvraft", "/run", "/var/lib")},
}


def directories_in(settings: Mapping[str, object]) -> list[str]:
    """Returns those in which a node stores backups or media."""
    return [path for key in STORAGE_KEYS if (path := str(settings.get(key))).startswith("/")]


def allow_storage(unit: str, directories: Collection[str]) -> str:
    """Returns the text of a unit whose node can write to these directories."""
    for line, protected in _PROTECTIONS.items():
        if any(PurePosixPath(each).is_relative_to(top) for each in directories for top in protected):
            unit = unit.replace(f"\n{line}\n", f"\n{DISABLED}{line}\n")
    return unit
