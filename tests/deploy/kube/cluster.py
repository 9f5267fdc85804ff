"""Starts and stops a Kubernetes cluster of one node, and runs commands beside it.

The node has its own network, mount, PID, IPC, UTS and cgroup namespaces, and no route out. /sys and /proc/sys
are read-only there, except for its own cgroups and its own network's settings.
"""

from __future__ import annotations

import os
import shutil
import signal
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from tests.deploy.kube.cache import CACHE, CLUSTERS, HERE, PROGRAMS, on_node
from tests.deploy.lab import cgroups
from tests.deploy.lab.cleanup import loop_devices, remove_loop_devices, uninterrupted
from tests.deploy.lab.preparation import SYSTEM_PATH

NAME = os.environ.get("KVRAFT_KUBE_NAME", "default")
IS_INSIDE = "KVRAFT_KUBE_INSIDE" in os.environ
"""Whether this process was started by `Cluster.enter`."""
PATH = f"{HERE / 'bin'}:{Path(sys.executable).parent}:{PROGRAMS / 'bin'}:{SYSTEM_PATH}"
START_S = 300

DESCRIPTION = """\
Real:      Kubernetes {kubernetes} (API server with RBAC, controllers, scheduler, kubelet, kube-proxy),
           Helm {helm}, containerd, runc, CoreDNS, Traefik, an image registry,
           SeaweedFS as S3, XFS and ext4 volumes, and the `restricted` Pod Security Standard in every
           namespace but `default`. DNS has the usual 30 s cache in the namespace `upgrade`, otherwise 2 s.
Imitated:  cert-manager, Let's Encrypt, the storage driver, Argo CD's sync, the docker command (by buildah),
           the base image (by debootstrap) and the node's 16 CPUs. Add-ons are not pods.
           The last release's image is its source over today's dependencies, and runs interpreted.
Missing:   a second machine, enforcement of NetworkPolicy, and the metrics server."""


def obstacle() -> str | None:
    """Returns why this machine cannot run the cluster, or None."""
    if IS_INSIDE:
        return None
    if sys.platform != "linux" or os.geteuid() != 0:
        return "the test cluster needs root on Linux"
    if problem := cgroups.obstacle():
        return problem
    if not Path("/proc/sys/net/bridge").is_dir():
        return "the test cluster needs the kernel module br_netfilter"
    for program in ("apt-get", "micromamba", "git", "unshare", "nsenter", "setpriv"):
        if shutil.which(program, path=f"{os.environ['PATH']}:{SYSTEM_PATH}") is None:
            return f"the test cluster needs {program}"
    return None


class Cluster:
    """A cluster by its name. Everything that it creates is in `state` and in its cgroups."""

    def __init__(self, name: str = NAME) -> None:
        self.name = name
        self.state = CLUSTERS / name

    def is_up(self) -> bool:
        """Returns whether its first process runs."""
        return self._first_process() is not None

    def up(self, *, is_attached: bool = False) -> None:
        """Starts an empty cluster. An attached one also ends if this process is killed."""
        if self.is_up():
            raise SystemExit(f"the cluster {self.name!r} is already up")
        self.down()
        try:
            shutil.copytree(HERE / "node", self.state / "node")
            (self.state / "loop-devices").write_text(" ".join(loop_devices()))
            self._create_cgroups()
            self._boot(is_attached)
        except BaseException:
            self.down()
            raise
        kubernetes = _output(PROGRAMS / "bin" / "kubelet", "--version").split()[-1]
        helm = _output(PROGRAMS / "bin" / "helm", "version", "--template={{.Version}}")
        print(DESCRIPTION.format(kubernetes=kubernetes, helm=helm), flush=True)

    def down(self) -> None:
        """Ends the cluster, or what is left of it, and deletes its volumes and its registry."""
        with uninterrupted():
            for cgroup in self._cgroups():
                cgroups.remove(cgroup)
            if (listed := self.state / "loop-devices").exists():
                remove_loop_devices(loop_devices() - set(listed.read_text().split()))
            if self.state.exists():
                shutil.rmtree(self.state)

    @contextmanager
    def running(self) -> Iterator[None]:
        """Runs the cluster until the block ends, fails or is interrupted."""
        for number in (signal.SIGTERM, signal.SIGHUP):
            signal.signal(number, signal.default_int_handler)
        self.up(is_attached=True)
        try:
            yield
        finally:
            self.down()

    def enter(self, *command: str | Path) -> list[str | Path]:
        """Returns the words that run a command in the cluster's namespaces: see workstation.sh."""
        if (first := self._first_process()) is None or not (self.state / "ready").exists():
            raise SystemExit(f"the cluster {self.name!r} is not up")
        variables = {
            "PATH": PATH,
            "HOME": self.state / "home",
            "LANG": "C.UTF-8",
            "PYTHONPYCACHEPREFIX": CACHE / "bytecode",
            "PYTEST_ADDOPTS": "-p no:cacheprovider",
            "HYPOTHESIS_STORAGE_DIRECTORY": self.state / "home" / ".hypothesis",
            "GRPC_VERBOSITY": "NONE",  # it would log each of the prober's failed handshakes
            "AWS_EC2_METADATA_DISABLED": "true",
            "KVRAFT_KUBE_CACHE": CACHE,
            "KVRAFT_KUBE_NAME": self.name,
            "KVRAFT_KUBE_INSIDE": "1",
            **dict.fromkeys(("SSL_CERT_FILE", "CURL_CA_BUNDLE"), self.state / "public-ca.crt"),
        }
        kept = {name: value for name, value in os.environ.items() if name.startswith(("KVRAFT_", "TERM"))}
        environment = ["env", "-i", *(f"{name}={value}" for name, value in (kept | variables).items())]
        namespaces = ["nsenter", f"--target={first}", "--net", "--pid", "--ipc", "--uts", "--cgroup"]
        mounts = ["unshare", "--mount", HERE / "workstation.sh", CACHE, self.state]
        return [*environment, *self._joining(), *namespaces, *mounts, *command]

    def _boot(self, is_attached: bool) -> None:
        mounts = {PROGRAMS: "/opt/env:ro", self.state: "/var/lab"}
        for name in ("kubelet", "containers"):  # these cannot be on an overlay
            (self.state / name).mkdir()
            mounts[self.state / name] = f"/var/lib/{name}"
        node = on_node(self.state / "overlay", mounts, "/var/lab/node/boot.sh", joining=self._joining())
        attachment = ["setpriv", "--pdeathsig=KILL"] if is_attached else []
        with (self.state / "boot.log").open("w") as log:
            streams = [(os.POSIX_SPAWN_DUP2, log.fileno(), number) for number in (1, 2)]
            streams.append((os.POSIX_SPAWN_OPEN, 0, os.devnull, os.O_RDONLY, 0))
            # Not every build of Python has posix_spawn's own `setsid`.
            words = ["env", f"PATH={SYSTEM_PATH}", "setsid", *attachment, "unshare", "--net", *node]
            pid = os.posix_spawn("/usr/bin/env", words, {}, file_actions=streams)
        (self.state / "pid").write_text(str(pid))
        deadline = time.monotonic() + START_S
        while not (self.state / "ready").exists():
            if os.waitpid(pid, os.WNOHANG)[0] or time.monotonic() > deadline:
                logs = (*sorted(self.state.glob("logs/*")), self.state / "boot.log")
                raise SystemExit(f"{_output('tail', '--lines=8', *logs)}\nthe cluster did not start")
            time.sleep(0.2)

    def _first_process(self) -> int | None:
        with suppress(OSError):
            for child in _output("pgrep", "--parent", (self.state / "pid").read_text()).split():
                if f"/kvraft-kube-{self.name}-" in Path(f"/proc/{child}/cgroup").read_text():
                    return int(child)
        return None

    def _cgroups(self) -> list[Path]:
        listed = self.state / "cgroups"
        return [Path(line) for line in listed.read_text().splitlines()] if listed.exists() else []

    def _create_cgroups(self) -> None:
        own = [parent / f"kvraft-kube-{self.name}-{os.getpid()}" for parent in cgroups.parents()]
        (self.state / "cgroups").write_text("".join(f"{each}\n" for each in own))
        for each in own:
            cgroups.create(each)

    def _joining(self) -> list[str | Path]:
        """Returns the words that run a command in the cluster's cgroups. With cgroup v2, a running node has
        its processes in the child `services`: see boot.sh."""
        script = """
            while read -r each; do
                if [ -d "$each/services" ]; then each=$each/services; fi
                echo $$ > "$each/cgroup.procs"
            done < "$0"
            exec "$@"
        """
        return ["sh", "-ec", script, self.state / "cgroups"]


def _output(*command: str | Path) -> str:
    return subprocess.run(command, stdout=subprocess.PIPE, text=True, check=False).stdout.strip()
