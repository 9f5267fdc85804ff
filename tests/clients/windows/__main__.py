"""Tests kvctl and the Python library on conda-forge's Windows Python under Wine: `make windows-drill`.

Two steps run in Wine, and their arguments go to pytest:

    cases   the `*_cases.py` of this directory, against secured clusters of real nodes on Linux
    cli     `tests/unit/cli`, except for the tests that `plugin` skips
"""

from __future__ import annotations

import asyncio
import json
import os
import shutil
import subprocess
import sys
import tempfile
import tomllib
from pathlib import Path

from tests.cluster.support.cells import Cells
from tests.cluster.support.harness import Cluster
from tests.support.requirements import LOCK, ROOT

HERE = Path(__file__).parent
PYTHON_VERSION = "3.12"
PYTHON = Path(sys.prefix) / "windows" / "python" / "python.exe"
"""One level higher, it would take this environment's pyvenv.cfg for its own."""
TEST_TIMEOUT_S = 600
CLIENT = ROOT / "clients" / "python" / "pyproject.toml"
RANDOM_LIBRARY = "LIBRARY bcryptprimitives.dll\nEXPORTS\nProcessPrng = advapi32.SystemFunction036\n"
"""Debian 12's Wine 8 lacks this part of Windows 10, from which gRPC's TLS and cryptography get random bytes.
The definition forwards its one function to an older equivalent."""
ASYNCIO_PATCH = """

def _write_to_self_in_turn(self, write=BaseProactorEventLoop._write_to_self, lock=threading.RLock()):
    with lock:
        write(self)


BaseProactorEventLoop._write_to_self = _write_to_self_in_turn
"""
"""Wine 8 fails a send with WSAEWOULDBLOCK while another thread is sending on the same socket. asyncio takes
that for a full socket, which needs no further wake-up, so its loop could sleep with a callback pending."""
WINE = {"WINEDEBUG": "-all", "WINEDLLOVERRIDES": "mscoree=;mshtml=;winedbg.exe="}
"""Without the overrides, Wine offers to download .NET and a browser engine, and to debug a crash."""


def windows_path(path: Path | None) -> str:
    return f"Z:{path}".replace("/", "\\")


def install() -> None:
    """Installs Python and the locked packages into the virtual environment's directory."""
    if not PYTHON.exists():
        create = ["micromamba", "create", "--quiet", "--yes", "--platform=win-64", "--channel=conda-forge"]
        subprocess.run([*create, f"--prefix={PYTHON.parent}", f"python={PYTHON_VERSION}"], check=True)
    packages = PYTHON.parent / "Lib" / "site-packages"
    project = tomllib.loads(CLIENT.read_text())
    names = [*project["project"]["dependencies"], *project["dependency-groups"]["test"]]
    names.remove("uvloop")
    uv = [Path(sys.executable).with_name("uv"), "pip", "install", "--quiet", f"--target={packages}"]
    uv += ["--python-platform=windows", f"--python-version={PYTHON_VERSION}", "--only-binary=:all:"]
    subprocess.run([*uv, f"--constraints={LOCK.name}", *names], cwd=LOCK.parent, check=True)
    (packages / "kvraft.pth").write_text(f"{windows_path(ROOT)}\n{windows_path(ROOT / 'cli')}\n")
    # Wine 8 crashes in the queries of `platform`, which has a fallback for Pythons without this module.
    (PYTHON.parent / "DLLs" / "_wmi.pyd").unlink(missing_ok=True)
    PYTHON.with_name("random.def").write_text(RANDOM_LIBRARY)
    link = ["ld", "-m", "i386pep", "--shared", "--entry=0", "--output=bcryptprimitives.dll", "random.def"]
    subprocess.run(link, cwd=PYTHON.parent, check=True)
    proactor = PYTHON.parent / "Lib" / "asyncio" / "proactor_events.py"
    source = proactor.read_text().removesuffix(ASYNCIO_PATCH)
    proactor.unlink()  # it is a hard link into micromamba's cache
    proactor.write_text(source + ASYNCIO_PATCH)


def variables_of(cluster: Cluster) -> dict[str, str]:
    """Returns the environment of a cluster's administrator."""
    tls, token = cluster.tls, cluster.directory / "auth" / "admin.token"
    files = {"CA": tls.ca_file, "CERT": tls.cert_file, "KEY": tls.key_file, "TOKEN": token}
    variables = {f"KVRAFT_{name}_FILE": windows_path(path) for name, path in files.items()}
    return variables | {"KVRAFT_ENDPOINTS": cluster.endpoints}


def wine(*command: str | Path, **variables: str) -> int:
    """Runs a program with pipes, as a script would."""
    pipes = {"stdin": subprocess.DEVNULL, "stdout": subprocess.PIPE, "stderr": subprocess.STDOUT}
    with subprocess.Popen(["wine", *command], cwd=ROOT, env=os.environ | variables, **pipes) as process:
        while output := process.stdout.read1():
            sys.stdout.buffer.write(output)
            sys.stdout.flush()
    return process.returncode


def pytest(*arguments: str, **variables: str) -> int:
    watchdog = ["-o", f"faulthandler_timeout={TEST_TIMEOUT_S}", "-o", "faulthandler_exit_on_timeout=true"]
    return wine(PYTHON, "-m", "pytest", "-p", "no:cacheprovider", *watchdog, *arguments, **variables)


async def run_cases(directory: Path, arguments: list[str]) -> int:
    async with (
        Cluster(directory / "single", flags=[f"--media-store={directory / 'media'}"], auth=True) as single,
        Cells(directory / "sharded", auth=True) as sharded,
    ):
        clusters = json.dumps({"single": variables_of(single), "sharded": variables_of(sharded[0])})
        here = HERE.relative_to(ROOT)
        options = [f"--confcutdir={here}", "-o", "python_files=*_cases.py", str(here), *arguments]
        return await asyncio.to_thread(pytest, *options, KVRAFT_TEST_CLUSTERS=clusters)


def run_cli(arguments: list[str]) -> int:
    return pytest(
        "-p", "tests.clients.windows.plugin", "--confcutdir=tests/unit/cli", "tests/unit/cli", *arguments
    )


def main(steps: list[str], arguments: list[str]) -> int:
    if missing := [name for name in ("wine", "micromamba", "ld") if not shutil.which(name)]:
        sys.exit(f"{missing[0]} is not installed: see .ci/tools --release")
    if not set(steps) <= {"cases", "cli"}:
        sys.exit("usage: python -m tests.clients.windows [cases|cli [PYTEST_ARGUMENT...]]")
    install()
    for name in [name for name in os.environ if name.startswith("KVRAFT_") or name == "PYTHONUTF8"]:
        del os.environ[name]  # a user of Windows has a legacy code page
    # Without cached bytecode, each kvctl process would compile all its modules.
    os.environ.update(
        PYTHONDONTWRITEBYTECODE="", PYTHONPYCACHEPREFIX=windows_path(PYTHON.parents[1] / "cache")
    )
    with tempfile.TemporaryDirectory(prefix="kvraft-windows-") as directory:
        os.environ.update(WINE, WINEPREFIX=f"{directory}/wine", GRPC_VERBOSITY="ERROR", TZ="UTC")
        try:
            codes = [wine("winecfg", "-v", "win10")]
            if "cases" in steps:
                codes.append(asyncio.run(run_cases(Path(directory), arguments)))
            if "cli" in steps:
                codes.append(run_cli(arguments))
        finally:
            subprocess.run(["wineserver", "--kill"], check=False)
            subprocess.run(["wineserver", "--wait"], check=False)
    return int(any(codes))


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:2] or ["cases", "cli"], sys.argv[2:]))
