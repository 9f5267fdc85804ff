"""Where the Kubernetes drill puts its cgroups, on either version. A gate's machine has only one of them."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.deploy.lab import cgroups


@pytest.fixture
def mount(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.setattr(cgroups, "MOUNT", tmp_path)
    monkeypatch.setattr(cgroups, "MEMBERSHIPS", tmp_path / "memberships")
    return tmp_path


def create_version_2(mount: Path, own: str, enabled: dict[str, str]) -> None:
    cgroups.MEMBERSHIPS.write_text(f"1:name=systemd:/\n0::{own}\n")
    (mount / "cgroup.controllers").write_text("cpuset cpu io memory pids\n")
    for path, controllers in enabled.items():
        (mount / path).mkdir(exist_ok=True)
        (mount / path / "cgroup.subtree_control").write_text(controllers)


def test_version_1_uses_the_callers_cgroups(mount: Path) -> None:
    cgroups.MEMBERSHIPS.write_text("3:name=systemd:/\n2:memory:/job\n1:cpu,cpuacct:/\n0::/\n")
    expected = [mount / "systemd", mount / "memory/job", mount / "cpu,cpuacct"]
    for each in expected:
        each.mkdir(parents=True)
    assert (cgroups.obstacle(), cgroups.parents()) == (None, expected)


@pytest.mark.parametrize(
    ("in_slice", "expected"), [("cpu io memory pids", "system.slice"), ("memory pids", ".")]
)
def test_version_2_uses_the_nearest_cgroup_that_enables_the_controllers(
    in_slice: str, expected: str, mount: Path
) -> None:
    enabled = {".": "cpu io memory pids", "system.slice": in_slice, "system.slice/job.scope": ""}
    create_version_2(mount, "/system.slice/job.scope", enabled)
    assert (cgroups.obstacle(), cgroups.parents()) == (None, [mount / expected])


def test_a_container_with_its_own_cgroup_namespace_is_told_the_remedy(mount: Path) -> None:
    create_version_2(mount, "/", {".": ""})
    assert "--cgroupns=host" in cgroups.obstacle()


def test_the_clusters_cgroup_keeps_the_default_weight(mount: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    defaults = {"cpu.shares": "1024", "cpu.weight": "100", "memory.max": "max"}
    for name, value in defaults.items():
        (mount / name).write_text(value)
    monkeypatch.setattr(Path, "mkdir", lambda _: None)  # the kernel would create these files
    cgroups.create(mount)
    found = {name: (mount / name).read_text() for name in defaults}
    assert found == defaults | {"memory.max": cgroups.MEMORY_MAX}
