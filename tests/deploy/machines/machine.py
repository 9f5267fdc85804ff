"""A machine of the site, as its owner sees it: the power switch, the disks and the console."""

from __future__ import annotations

import os
import shutil
import signal
import subprocess
import uuid
from pathlib import Path

from tests.deploy.lab import cgroups
from tests.deploy.lab.commands import eventually, run
from tests.deploy.lab.preparation import SYSTEM_PATH
from tests.deploy.machines import site
from tests.deploy.machines.cache import DEBIAN, HERE, MIRROR

SHARE = site.DISKS / "share"
"""The file server's disk, which is /nas on every machine."""
DROPPED_CAPABILITIES = (
    "-sys_time,-sys_module,-sys_boot,-sys_rawio,-sys_pacct,-mac_admin,-mac_override,-wake_alarm,-block_suspend,"
    "-syslog,-audit_control,-audit_read"
)
PATIENCE_S = 120.0

_SYSTEM = ("env", "-i", f"PATH={SYSTEM_PATH}", "LANG=C.UTF-8")
_DISK = "/disk /var/lib/kvraft none bind\n"
"""A machine has no disk devices, so machine.sh mounts the file system at /disk."""
_POWER_OFF = signal.SIGRTMIN + 4


class Machine:
    """It has Debian, and the files of `layers` on top of that. It is off until `switch_on`."""

    def __init__(self, address: str, *layers: Path) -> None:
        self.name, self.address = f"m{address.replace('.', '-')}", address
        self._layers = ":".join(map(str, (*layers, DEBIAN)))
        self._directory = site.DISKS / self.name
        self._cgroup = Path("/run/cgroup", site.NAME, self.name)
        self._process: subprocess.Popen[bytes] | None = None
        for each in ("changes", "work", "root"):
            (self._directory / each).mkdir(parents=True)
        SHARE.mkdir(exist_ok=True)
        self._configure()

    @property
    def is_on(self) -> bool:
        return self._process is not None

    def switch_on(self) -> None:
        """Returns at once; see `await_ssh`."""
        hardware_address = "02:00:" + ":".join(f"{int(each):02x}" for each in self.address.split("."))
        peer = ("peer", "name", "eth0", "address", hardware_address, "netns", self.name)
        run(*_SYSTEM, "ip", "netns", "add", self.name)
        run(*_SYSTEM, "ip", "link", "add", self.name, "master", "lan", "up", "type", "veth", *peer)
        self._cgroup.mkdir(parents=True)
        network = ("nsenter", f"--net=/run/netns/{self.name}")
        namespaces = ("unshare", "--mount", "--pid", "--ipc", "--uts", "--fork")
        joining = ("sh", "-ec", 'echo 0 > "$0/cgroup.procs"; exec unshare --cgroup "$@"', self._cgroup)
        boot = (HERE / "machine.sh", self._directory, self._layers, MIRROR, SHARE)
        with (self._directory / "boot.log").open("a") as log:
            self._process = subprocess.Popen(
                [*_SYSTEM, f"{DROPPED_CAPABILITIES=!s}", *network, *namespaces, *joining, *boot],
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                start_new_session=True,
            )

    def await_ssh(self) -> None:
        def listens() -> bool:
            if self._process.poll() is not None:
                raise RuntimeError(f"{self.name} did not boot:\n{(self._directory / 'boot.log').read_text()}")
            is_running = (self._cgroup / "system.slice" / "ssh.service").exists()
            return is_running and bool(self.console("systemctl is-active ssh"))

        eventually(listens, PATIENCE_S)

    def shut_down(self) -> None:
        os.kill(self._first_process(), _POWER_OFF)
        self._process.wait(PATIENCE_S)
        run(*_SYSTEM, "ip", "link", "delete", self.name)
        self._release()

    def cut_power(self) -> None:
        """Its peers see no connection close."""
        run(*_SYSTEM, "ip", "link", "delete", self.name)
        os.kill(self._first_process(), signal.SIGKILL)
        self._process.wait(PATIENCE_S)
        self._release()

    def destroy(self) -> None:
        if self.is_on:
            self.cut_power()
        shutil.rmtree(self._directory)

    def add_data_disk(self) -> None:
        """From the next boot on, a new ext4 file system is mounted at /var/lib/kvraft."""
        disk = self._directory / "disk"
        disk.unlink(missing_ok=True)
        fstab = self._directory / "changes" / "etc" / "fstab"
        if _DISK not in fstab.read_text():
            fstab.write_text(fstab.read_text() + _DISK)
        run(*_SYSTEM, "truncate", "--size=8G", disk)
        run(*_SYSTEM, "mkfs.ext4", "-q", "-E", "nodiscard,lazy_journal_init=1", disk)

    def console(self, script: str, *, stdin: str = "", check: bool = True) -> str:
        """Runs a script as root, and returns its output. The operator has only `entering`."""
        return run(*self.entering(), "bash", "-ec", script, stdin=stdin, check=check)

    def entering(self) -> list[str | Path]:
        """Returns the words that run a command as root on the machine."""
        namespaces = ("nsenter", "--all", f"--target={self._first_process()}")
        return [*_SYSTEM, *namespaces, "setpriv", f"--bounding-set={DROPPED_CAPABILITIES}"]

    def path(self, absolute: str) -> Path:
        """Returns where this process finds a file of the running machine."""
        return Path(f"/proc/{self._first_process()}/root{absolute}")

    def copy_out(self, directory: str, layer: Path) -> None:
        """Copies a directory that no layer has, with its parents' owners and modes."""
        relative = self.console(f"echo {directory}").strip().lstrip("/")
        layer.mkdir(exist_ok=True)
        run(*_SYSTEM, "env", "-C", self._directory / "changes", "cp", "-a", "--parents", relative, layer)

    def _configure(self) -> None:
        network = f"Address={self.address}/16\nLinkLocalAddressing=no\nIPv6AcceptRA=no"
        files = {
            "fstab": "",
            "hostname": self.name,
            "machine-id": uuid.uuid4().hex,
            "hosts": f"127.0.0.1 localhost\n127.0.1.1 {self.name}\n10.0.2.1 {site.GATEWAY_NAME}",
            "resolv.conf": "nameserver 127.0.0.1",
            "systemd/network/lan.network": f"[Match]\nName=eth0\n[Network]\n{network}",
        }
        for name, text in files.items():
            file = self._directory / "changes" / "etc" / name
            file.parent.mkdir(parents=True, exist_ok=True)
            file.write_text(f"{text}\n")

    def _first_process(self) -> int:
        return int(run(*_SYSTEM, "pgrep", "--parent", str(self._process.pid)))

    def _release(self) -> None:
        self._process = None
        run(*_SYSTEM, "ip", "netns", "delete", self.name)
        cgroups.remove(self._cgroup)


def boot(*machines: Machine) -> None:
    for each in machines:
        each.switch_on()
    for each in machines:
        each.await_ssh()
