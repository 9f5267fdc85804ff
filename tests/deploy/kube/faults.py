"""Ends pods without warning. `kubectl delete --force` cannot, because the kubelet still sends SIGTERM."""

from __future__ import annotations

import os
import signal
from contextlib import suppress
from pathlib import Path

from tests.deploy.kube.cluster import IS_INSIDE
from tests.deploy.kube.kubectl import get, kubectl
from tests.deploy.lab.commands import run


def kill(pod: str, *, is_silent: bool = False) -> None:
    """Kills a pod's processes and deletes it. Silently, as when its machine fails, no peer gets a reset."""
    assert IS_INSIDE
    cgroup = f"/pod{get('pod', pod)['metadata']['uid']}/"
    pids = []
    for file in Path("/proc").glob("[0-9]*/cgroup"):
        with suppress(OSError):
            if cgroup in file.read_text():
                pids.append(int(file.parent.name))
    assert pids, f"{pod} has no process"
    if is_silent:
        run("nsenter", f"--target={min(pids)}", "--net", "ip", "link", "set", "eth0", "down")
    for pid in pids:
        with suppress(ProcessLookupError):
            os.kill(pid, signal.SIGKILL)
    kubectl("delete", "pod", pod, "--force", "--grace-period=0")
