"""Shared storage at /mnt/backups, which can be off or hang. Each machine reaches it through FUSE."""

from __future__ import annotations

import fcntl
import shutil
import signal
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from typing import IO

from tests.deploy.lab.commands import eventually
from tests.deploy.machines.machine import PATIENCE_S, SHARE, Machine

BACKUPS = SHARE / "backups"
GROUP_ID = 7001
"""Of the group that backups.md creates."""
_OFF, _HUNG = SHARE / "off", SHARE / "hung"
_MARKER = BACKUPS / ".chat.location"
_USUAL = "/mnt/backups"
_MOUNT_POINT = "$(awk '$3 == \"nas\" { print $2 }' /etc/fstab)"
_MOUNT_HELPER = """#!/bin/sh
while [ -e /nas/hung ]; do sleep 0.2; done
[ ! -e /nas/off ] || { echo "mount.nas: Connection refused" >&2; exit 32; }
exec bindfs -o allow_other,attr_timeout=0,entry_timeout=0,negative_timeout=0 "$1" "$2"
"""
"""Without the kernel's cache, a machine sees the others' changes at once."""


def erase() -> None:
    shutil.rmtree(SHARE, ignore_errors=True)
    BACKUPS.mkdir(parents=True)


def connect(machine: Machine, mount_point: str | None = None) -> None:
    """Mounts it now and at every boot. With another mount point, /mnt/backups is a symbolic link."""
    if mount_point:
        machine.console(f"ln -s {mount_point} {_USUAL}")
    machine.console("install /dev/stdin /sbin/mount.nas", stdin=_MOUNT_HELPER)
    machine.console("cat >> /etc/fstab", stdin=f"/nas/backups {mount_point or _USUAL} nas _netdev,nofail\n")
    machine.console(f"systemctl daemon-reload; systemctl start {_MOUNT_POINT}")


@contextmanager
def refusing_mounts() -> Iterator[None]:
    """A machine that boots meanwhile has an empty /mnt/backups on its root disk."""
    _OFF.touch()
    yield
    _OFF.unlink()


@contextmanager
def hanging(*machines: Machine) -> Iterator[None]:
    """Every access blocks, as on a hard NFS mount, and so does a new mount."""
    _HUNG.touch()
    _signal_daemons("STOP", machines)
    yield
    _HUNG.unlink()
    _signal_daemons("CONT", machines)


@contextmanager
def hanging_amid_a_request(*machines: Machine) -> Iterator[None]:
    """Like `hanging`, but at least one node is left with a call that SIGKILL does not end. With NFS, that is
    a write whose pages are on their way to the server. With FUSE, it is any request that the daemon has read.
    """
    *others, last = machines
    with _MARKER.open("rb") as marker:
        # A lease holds up the daemon that opens the marker for a node's next check.
        fcntl.fcntl(marker, fcntl.F_SETSIG, signal.SIGURG)  # ignored, unlike SIGIO
        eventually(lambda: _take_lease(marker), PATIENCE_S)
        _signal_daemons("STOP", others)
        eventually(lambda: fcntl.fcntl(marker, fcntl.F_GETLEASE) != fcntl.F_WRLCK, PATIENCE_S)
        _signal_daemons("STOP", [last])
    with hanging(*machines):
        yield


def _take_lease(file: IO[bytes]) -> bool:
    """Returns False while another process has the file open."""
    try:
        fcntl.fcntl(file, fcntl.F_SETLEASE, fcntl.F_WRLCK)
    except BlockingIOError:
        return False
    return True


def _signal_daemons(name: str, machines: Sequence[Machine]) -> None:
    for each in machines:
        each.console(f"systemctl kill --signal={name} {_MOUNT_POINT}")
