"""A site: new namespaces with a bridge for the machines, and no route out.

Everything that a site creates is in its directory, its cgroups and its namespaces, apart from loop devices.
"""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
from pathlib import Path

from tests.deploy.lab import cgroups
from tests.deploy.lab.cleanup import loop_devices, remove_loop_devices
from tests.deploy.lab.preparation import SYSTEM_PATH
from tests.deploy.machines.cache import HERE, SITES

NAME = os.environ.get("KVRAFT_MACHINES_SITE", "")
"""That of the site in which this process runs, which is also the name of its cgroups."""
STATE = SITES / NAME
DISKS = STATE / "disks"
"""It is in memory."""
PROGRAMS = ("apt-get", "git", "ip", "mkfs.ext4", "nsenter", "pgrep", "setpriv", "unshare")
GATEWAY_NAME = "chat.example.org"


def obstacle() -> str | None:
    """Returns why this machine cannot run a site, or None."""
    if sys.platform != "linux" or os.geteuid() != 0:
        return "the machines need root on Linux"
    for device in ("/dev/fuse", "/dev/loop-control"):
        if not os.path.exists(device):
            return f"the machines need {device}"
    for program in PROGRAMS:
        if shutil.which(program, path=f"{os.environ['PATH']}:{SYSTEM_PATH}") is None:
            return f"the machines need {program}"
    return cgroups.obstacle(needed=())


def resolve_gateways_to(*addresses: str) -> None:
    """Sets the addresses that the site's own processes find, such as the load."""
    lines = ["127.0.0.1 localhost", *(f"{each} {GATEWAY_NAME}" for each in addresses)]
    (STATE / "hosts").write_text("".join(f"{each}\n" for each in lines))


def create(number: int) -> list[str | Path]:
    """Returns the words that run a command in a new site. It ends with that command, or with this process."""
    state = SITES / f"kvraft-machines-{os.getpid()}-{number}"
    # In a cgroup of the CPU controller, all machines together would compete as one process.
    own = [each / state.name for each in cgroups.parents(needed=()) if not (each / "cpu.shares").exists()]
    state.mkdir(parents=True)
    (state / "hosts").write_text("127.0.0.1 localhost\n")
    (state / "loop-devices").write_text(" ".join(loop_devices()))
    (state / "cgroups").write_text("".join(f"{each}\n" for each in own))
    for each in own:
        cgroups.create(each)
    variables = ["env", f"PATH={SYSTEM_PATH}", f"KVRAFT_MACHINES_SITE={state.name}", "RESOLV_MULTI=on"]
    script = 'while read -r each; do echo $$ > "$each/cgroup.procs"; done < "$0"; exec "$@"'
    joining = ["sh", "-ec", script, state / "cgroups"]
    namespaces = ["unshare", "--net", "--mount", "--ipc", "--uts", "--cgroup", "--pid", "--mount-proc"]
    attached = ["setpriv", "--pdeathsig=KILL", *joining, *namespaces, "--fork", "--kill-child"]
    return [*variables, *attached, HERE / "site.sh", state]


def remove_all() -> None:
    """Ends the sites, or removes what a killed run has left of them."""
    lists = list(SITES.glob("*/cgroups"))
    for file in lists:
        for each in file.read_text().splitlines():
            cgroups.remove(Path(each))
        _remove_unmounted_cgroup(file.parent)
    for file in lists:
        remove_loop_devices(loop_devices() - set(file.with_name("loop-devices").read_text().split()))
    if SITES.exists():
        shutil.rmtree(SITES)


def _remove_unmounted_cgroup(state: Path) -> None:
    """On a host that mounts only cgroup v1, the machines' cgroups are outside those of the site."""
    script = 'mount -t cgroup2 cgroup2 "$0" && { [ ! -d "$0/$1" ] || find "$0/$1" -depth -type d -delete; }'
    namespaces = ["env", f"PATH={SYSTEM_PATH}", "unshare", "--mount", "--cgroup"]
    subprocess.run([*namespaces, "sh", "-c", script, state, state.name], check=True)
