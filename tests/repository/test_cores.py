"""The number of parallel workers follows the limits of the process, not the size of the machine."""

from __future__ import annotations

import os
from pathlib import Path

import pytest

from tools.packaging import cores

GIB = 1 << 30
V1 = "4:memory:/docker/c\n3:cpu,cpuacct:/docker/c\n2:cpuset:/\n0::/\n"
V2 = "0::/pods/c\n"
CASES = {
    "no cgroups": (None, {}, 8),
    "v2 without limits": (V2, {"pods/c/cpu.max": "max 100000", "pods/c/memory.max": "max"}, 8),
    "v2 quota": (V2, {"pods/c/cpu.max": "200000 100000"}, 2),
    "v2 quota of the parent": (V2, {"pods/c/cpu.max": "max 100000", "pods/cpu.max": "350000 100000"}, 3),
    "v2 in a namespace": ("0::/\n", {"cpu.max": "50000 100000"}, 1),
    "v2 memory": (V2, {"pods/c/memory.max": 4 * GIB}, 2),
    "v1 without limits": (
        V1,
        {
            "cpu,cpuacct/cpu.cfs_quota_us": -1,
            "cpu,cpuacct/cpu.cfs_period_us": 100_000,
            "memory/memory.limit_in_bytes": (1 << 63) - 4096,
        },
        8,
    ),
    "v1 quota, mounted at the container's cgroup": (
        V1,
        {"cpu,cpuacct/cpu.cfs_quota_us": 400_000, "cpu,cpuacct/cpu.cfs_period_us": 100_000},
        4,
    ),
    "v1 memory": (V1, {"memory/docker/c/memory.limit_in_bytes": GIB}, 1),
}


@pytest.mark.parametrize(("membership", "files", "expected"), CASES.values(), ids=CASES)
def test_a_container_on_64_cores(tmp_path: Path, monkeypatch, membership, files, expected: int) -> None:
    monkeypatch.setattr(os, "sched_getaffinity", lambda _: set(range(64)), raising=False)
    written = {f"sys/fs/cgroup/{name}": content for name, content in files.items()}
    for name, content in (written | ({"proc/self/cgroup": membership} if membership else {})).items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(str(content))
    assert cores.cores(tmp_path) == expected


def test_an_affinity_mask_limits_the_cores(tmp_path: Path, monkeypatch) -> None:
    monkeypatch.setattr(os, "cpu_count", lambda: 64)
    monkeypatch.setattr(os, "sched_getaffinity", lambda _: {3, 5}, raising=False)
    assert cores.cores(tmp_path) == 2
