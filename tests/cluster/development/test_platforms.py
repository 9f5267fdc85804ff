"""A development cluster on simulated macOS, and its clients on simulated Windows."""

import os
import subprocess
import sys
from pathlib import Path

from kvraft.local.ports import free_ports
from tests.cluster.development.test_dev_auth import dev

IMPORT_EVERYTHING = """
import importlib, pkgutil, kvctl, kvraft.client, kvraft.testing
for package in (kvctl, kvraft.client, kvraft.testing):
    for module in pkgutil.walk_packages(package.__path__, package.__name__ + "."):
        importlib.import_module(module.name)
try:
    kvraft.testing.LocalCluster().__enter__()
except kvraft.testing.LocalClusterError as error:
    print(error)
"""
SIMULATION = str(Path(__file__).parents[1] / "programs" / "platforms")


def on_windows(*arguments, exit_code=0, stdout=subprocess.PIPE, **variables):
    environment = {**os.environ, **variables, "PYTHONPATH": SIMULATION, "SIMULATED_PLATFORM": "windows"}
    command = [sys.executable, *arguments]
    ran = subprocess.run(command, env=environment, stdout=stdout, stderr=subprocess.PIPE, check=False)
    assert ran.returncode == exit_code, ran.stderr
    return ((ran.stdout or b"") + ran.stderr).decode()


def test_windows_imports_every_client_module_and_explains_that_it_cannot_serve():
    assert "WSL" in on_windows("-c", IMPORT_EVERYTHING)
    assert "WSL" in on_windows("-m", "kvraft", "serve", exit_code=1)


def test_kvctl_on_windows_uses_a_secured_cluster_on_macos(tmp_path, monkeypatch):
    monkeypatch.setenv("PYTHONPATH", SIMULATION)
    monkeypatch.setenv("SIMULATED_PLATFORM", "macos")
    with dev(f"--data-dir={tmp_path}", "--nodes=1", f"--base-port={free_ports(3).start}") as variables:
        on_windows("-m", "kvctl", "put", "chat/greeting", "hello", **variables)
        assert "hello" in on_windows("-m", "kvctl", "get", "chat/greeting", **variables)
        variables["KVRAFT_TOKEN_FILE"] = str(tmp_path / "auth" / "admin.token")
        assert "held" in on_windows("-m", "kvctl", "lock", "name", "--", "echo", "held", **variables)
        (tmp_path / "backup").write_text("an earlier one")
        on_windows("-m", "kvctl", "backup", "create", str(tmp_path / "backup"), **variables)
        on_windows("-m", "kvctl", "backup", "create", os.devnull, **variables)
        on_windows("-m", "kvctl", "put", "typed", "pa$PATH\n~日", **variables)
        assert on_windows("-m", "kvctl", "get", "typed", **variables) == "pa$PATH\n~日\n"
        assert on_windows("-m", "kvctl", "lease", "grant", "60", **variables).removesuffix("\n").isdigit()
        reader, writer = os.pipe()
        os.close(reader)
        with open(writer, "wb") as closed:
            assert on_windows("-m", "kvctl", "get", "typed", exit_code=141, stdout=closed, **variables) == ""
    assert "Traceback" not in (tmp_path / "node1.log").read_text()
