"""The systemd units: which ones `kvraft apply` may replace, and the drop-in for a node's storage."""

from __future__ import annotations

import hashlib
import re
import shlex
from collections.abc import Collection, Sequence
from importlib import resources
from pathlib import PurePosixPath

from kvraft.commands import init
from kvraft.commands.apply.wheels import Wheels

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
_WRITABLE, _DISABLED = "ReadWritePaths=", "# Disabled for the storage of backups or media: "
"""They begin the lines that earlier releases adapted to a node's storage."""
_USUAL_STORAGE = ("/mnt/backups", "/mnt/media")
_PROTECTED_SYSTEM = ("/usr", "/etc", "/boot", "/efi")
"""By `ProtectSystem=full`."""


def packaged(name: str, wheels: Wheels) -> str:
    """Returns the unit that `kvraft init` of these wheels writes. Raises ValueError."""
    return wheels.text_of(f"kvraft/commands/init/{name}")


def is_edited(name: str, text: str, known: Sequence[Wheels], storage: Collection[str]) -> bool:
    """Returns whether a unit is that of no release and of none of the `known` wheels, or has other writable
    paths than the node's `storage`. Raises ValueError."""
    own = (resources.files(init) / name).read_text("utf-8")
    generated = {*_RELEASED, _digest(own), *(_digest(packaged(name, each)) for each in known)}
    writable = {each.removeprefix("-").replace("%%", "%") for each in listed(text, "ReadWritePaths")}
    return _digest(text) not in generated or not writable <= {*_USUAL_STORAGE, *storage}


def listed(unit: str, option: str) -> list[str]:
    """Returns the words of all lines that set an option. Raises ValueError."""
    return [word for line in re.findall(rf"(?m)^{option}=(.*)", unit) for word in shlex.split(line)]


def storage_drop_in(unit: str, storage: Collection[str]) -> str | None:
    """Returns a drop-in that lifts the unit's protection of the directories that contain the `storage`, or
    None if it protects none of them.

    systemd inspects each path in a unit before the start, and waits if it hangs. `ReadWritePaths` would have
    to name the storage or one of its parents, and any of those can be the mount point.
    """

    def holds_storage(directory: str) -> bool:
        return any(PurePosixPath(each).is_relative_to(directory.removeprefix("-")) for each in storage)

    lines, read_only = [], listed(unit, "ReadOnlyPaths")
    if listed(unit, "ProtectSystem") == ["full"] and any(map(holds_storage, _PROTECTED_SYSTEM)):
        lines.append("ProtectSystem=no")
    if any(map(holds_storage, read_only)):
        lines.append("ReadOnlyPaths=")  # empties the list
        lines += [f"ReadOnlyPaths={shlex.quote(each)}" for each in read_only if not holds_storage(each)]
    heading = "# Written by `kvraft apply`, so that the node can write to its storage.\n[Service]\n"
    return heading + "".join(f"{each}\n" for each in lines) if lines else None


def _digest(unit: str) -> str:
    """Returns a digest that ignores the adaptations to a node's storage."""
    lines = [each.removeprefix(_DISABLED) for each in unit.splitlines() if not each.startswith(_WRITABLE)]
    return hashlib.sha256("\n".join(lines).encode()).hexdigest()[:16]
