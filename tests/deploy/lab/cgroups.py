"""A drill's cgroups, of version 1 or 2. No cgroup outside its own subtree is changed."""

from __future__ import annotations

import os
import signal
import time
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path

MOUNT = Path("/sys/fs/cgroup")
MEMBERSHIPS = Path("/proc/self/cgroup")
CONTROLLERS = ("cpu", "memory", "pids")
"""Those that a kubelet needs."""
MEMORY_MAX = "8G"


def obstacle(needed: Sequence[str] = CONTROLLERS) -> str | None:
    """Returns why the drill cannot have cgroups, or None."""
    found = parents(needed)
    if not found:
        return (
            f"the drill needs a cgroup that enables {', '.join(needed)} for its children: use "
            "`systemd-run --scope --property=Delegate=yes`, or a container with --cgroupns=host"
        )
    if not all(os.access(each, os.W_OK) for each in found):
        return f"the drill needs to write to {MOUNT}: use a container with --privileged"
    return None


def parents(needed: Sequence[str] = CONTROLLERS) -> list[Path]:
    """Returns where the drill's cgroup belongs in each hierarchy, or nothing if there is no such place.

    With version 1, that is the caller's cgroup. With version 2, a cgroup that has processes cannot enable
    controllers for its children, so it is the nearest one above the caller that does.
    """
    own = dict(line.split(":", 2)[1:] for line in MEMBERSHIPS.read_text().splitlines())
    if (MOUNT / "cgroup.controllers").exists():
        caller = Path(own[""].lstrip("/"))
        for each in (caller, *caller.parents):
            enabled = (MOUNT / each / "cgroup.subtree_control").read_text().split()
            if set(needed) <= set(enabled):
                return [MOUNT / each]
        return []
    directories = (
        MOUNT / (controllers.removeprefix("name=") or "unified") / path.lstrip("/")
        for controllers, path in own.items()
    )
    return [each for each in directories if each.is_dir()]


def create(cgroup: Path) -> None:
    """Creates a cgroup, and limits its memory. It keeps the default CPU weight."""
    cgroup.mkdir()
    settings = {"memory.limit_in_bytes": MEMORY_MAX, "memory.max": MEMORY_MAX}
    if (cgroup / "cpuset.effective_cpus").exists():  # only version 1 does not inherit these
        settings |= {name: (cgroup.parent / name).read_text() for name in ("cpuset.cpus", "cpuset.mems")}
    for name, value in settings.items():
        if (cgroup / name).exists():
            (cgroup / name).write_text(value)


def remove(cgroup: Path) -> None:
    """Kills its processes. The end of the first one ends the PID namespace, and with it every mount."""
    deadline = time.monotonic() + 120
    while cgroup.exists():
        if time.monotonic() > deadline:
            raise SystemExit(f"{cgroup} still has processes")
        for directory, _, _ in os.walk(cgroup, topdown=False):
            with suppress(OSError):
                for pid in Path(directory, "cgroup.procs").read_text().split():
                    os.kill(int(pid), signal.SIGKILL)
                os.rmdir(directory)
        time.sleep(0.1)
