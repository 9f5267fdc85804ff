"""The memory limit of a process, as Linux presents it."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

import pytest

from kvraft.process import memory

MIB = 1 << 20
MACHINE = os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE")
UNIT = "system.slice/kvraft.service"
CASES = {
    "no cgroups": (None, {}, MACHINE),
    "no limit": (f"0::/{UNIT}", {f"{UNIT}/memory.max": "max"}, MACHINE),
    "no limit in version 1": ("4:memory:/", {"memory/memory.limit_in_bytes": 2**63 - 4096}, MACHINE),
    "unusable values": ("\nnonsense\n0::/", {"memory.max": -1}, MACHINE),
    "a unit": (f"0::/{UNIT}", {f"{UNIT}/memory.max": 300 * MIB}, 300 * MIB),
    "its slice": (
        f"0::/{UNIT}",
        {f"{UNIT}/memory.max": 300 * MIB, "system.slice/memory.max": 200 * MIB},
        200 * MIB,
    ),
    "a throttled unit": (
        f"0::/{UNIT}",
        {f"{UNIT}/memory.max": 300 * MIB, f"{UNIT}/memory.high": 250 * MIB},
        250 * MIB,
    ),
    "a container": ("0::/", {"memory.max": 512 * MIB}, 512 * MIB),
    "a container in version 1": (
        "5:cpu,cpuacct:/other\n4:memory:/kubepods/pod1/a:b\n0::/",
        {"memory/memory.limit_in_bytes": 512 * MIB, "memory/other/memory.limit_in_bytes": MIB},
        512 * MIB,
    ),
}


@pytest.mark.parametrize(("own", "files", "expected"), CASES.values(), ids=CASES)
def test_the_lowest_limit_applies(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, own: str | None, files: dict, expected: int
) -> None:
    monkeypatch.setattr(memory, "OWN_CGROUPS", tmp_path / "own")
    monkeypatch.setattr(memory, "CGROUPS", tmp_path)
    for name, value in {**files, **({"own": own} if own else {})}.items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(f"{value}\n")
    assert memory.limit_bytes() == expected


@pytest.mark.skipif(sys.platform != "linux", reason="only Linux enforces RLIMIT_DATA")
def test_the_limit_of_the_data_segment_applies() -> None:
    program = (
        "import resource; from kvraft.process import memory;"
        f"resource.setrlimit(resource.RLIMIT_DATA, ({200 * MIB}, {200 * MIB})); print(memory.limit_bytes())"
    )
    assert int(subprocess.check_output([sys.executable, "-c", program], timeout=60)) == 200 * MIB
