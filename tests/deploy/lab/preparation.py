"""Fills a drill's cache. Nothing else in a drill uses the network."""

from __future__ import annotations

import fcntl
import hashlib
import os
import shutil
import subprocess
import tempfile
import tomllib
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from pathlib import Path

USER_CACHE = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache")
SYSTEM_PATH = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
LOCK = Path("tools", "packaging", "constraints.txt")


@contextmanager
def locked(cache: Path, name: str) -> Iterator[None]:
    """Waits for other processes that change the same part of the cache."""
    cache.mkdir(parents=True, exist_ok=True)
    with (cache / f"{name}.lock").open("w") as file:
        fcntl.flock(file, fcntl.LOCK_EX)
        yield


def once(cache: Path, name: str, inputs: tuple[str, ...], step: Callable[[], None]) -> None:
    """Runs a step, unless it has succeeded with the same inputs."""
    done = cache / "done" / f"{name}-{hashlib.sha256(repr(inputs).encode()).hexdigest()[:16]}"
    if not done.exists():
        print(f"preparing {name} in {cache} ...", flush=True)
        step()
        done.parent.mkdir(exist_ok=True)
        done.touch()


def run_quietly(*command: str | Path, cwd: Path | str = "/", **variables: str) -> None:
    """Exits with the end of a command's output if it fails."""
    inherited = {name: value for name, value in os.environ.items() if "CONSTRAINT" not in name}
    environment = inherited | {"PATH": f"{os.environ['PATH']}:{SYSTEM_PATH}", **variables}
    done = subprocess.run(command, cwd=cwd, env=environment, capture_output=True, text=True, check=False)
    if done.returncode:
        raise SystemExit(f"{' '.join(map(str, command))} failed:\n{done.stdout[-2000:]}{done.stderr[-2000:]}")


def create_debian(release: str, root: Path) -> None:
    """Creates the root file system of a minimal Debian."""
    with tempfile.TemporaryDirectory() as scratch:
        download = "apt-get download -qq debootstrap"
        unpack = f"({download} || (apt-get update -qq && {download})) && dpkg -x debootstrap_*.deb ."
        run_quietly("sh", "-c", unpack, cwd=scratch)
        command = (f"{scratch}/usr/sbin/debootstrap", "--variant=minbase", "--include=ca-certificates")
        scripts = f"{scratch}/usr/share/debootstrap"
        run_quietly("unshare", "--mount", *command, release, root, DEBOOTSTRAP_DIR=scripts)
    for package in root.glob("var/cache/apt/archives/*.deb"):
        package.unlink()


def in_root(root: Path, script: str) -> None:
    """Changes a root file system. A service that a package starts would end with the PID namespace."""
    enter = 'mount -t proc proc "$1/proc" && exec chroot "$1" sh -ec "$2"'
    for name in ("hosts", "resolv.conf"):
        shutil.copy(Path("/etc", name), root / "etc")
    namespaces = ("unshare", "--mount", "--pid", "--fork", "--kill-child")
    variables = {"DEBIAN_FRONTEND": "noninteractive", "TMPDIR": "/tmp"}
    run_quietly(*namespaces, "sh", "-c", enter, "-", root, script, **variables)


def dependencies(tree: Path, extras: Iterable[str]) -> list[str]:
    """Returns the requirements of a source tree with these extras."""
    project = tomllib.loads((tree / "pyproject.toml").read_text())["project"]
    optional = [each for extra in extras for each in project["optional-dependencies"][extra]]
    return [*project["dependencies"], *optional]
