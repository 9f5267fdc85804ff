"""Virtual environments, and the link /opt/kvraft.

Each set of wheels gets its own environment, a *build*. A failed download therefore changes nothing, and a
running process never imports a module of another version.
"""

from __future__ import annotations

import base64
import contextlib
import errno
import os
import shutil
import sys
import tempfile
import time
from pathlib import Path
from typing import TypedDict

from kvraft.commands.apply.agent.system import MachineError, System

CURRENT = "/opt/kvraft"
PREVIOUS = "/opt/kvraft.previous"
"""A link to the build before the current one, which stays so that a rollback needs no download."""
BUILDS = "/opt/kvraft-builds"
_COMMANDS = {f"/usr/local/bin/{name}": f"{CURRENT}/bin/{name}" for name in ("kvraft", "kvctl")}
_EXTRAS = "kvraft-extras"
"""The file that lists a build's extras. It is written last, so it also marks the build as complete."""
_CONSTRAINTS = "lib/*/site-packages/kvraft/constraints.txt"
"""The versions of the dependencies with which the release was tested."""
_PACKAGE_OF_EXTRA = {"gateway": "yaml", "console": "jinja2", "push": "http_ece", "tracing": "opentelemetry"}
_PIP_TIMEOUT_S = 1_800.0


class Software(TypedDict):
    """What a machine has."""

    build: str
    """The one that /opt/kvraft links to; empty if that is missing or was installed by hand."""
    version: str
    """Of /opt/kvraft; empty if it is missing."""
    prepared: dict[str, list[str]]
    """The extras of each complete build."""
    has_ensurepip: bool
    """Debian and Ubuntu have it only with python3-venv."""


def inspect(system: System) -> Software:
    """Changes nothing."""
    current, builds = system.path(CURRENT), system.path(BUILDS)
    metadata = sorted(current.glob("lib/*/site-packages/kvraft-*.dist-info"))
    return Software(
        build=current.resolve().name if current.resolve().parent == builds.resolve() else "",
        version=metadata[0].stem.removeprefix("kvraft-") if metadata else "",
        prepared={each.parent.name: each.read_text().split() for each in builds.glob(f"*/{_EXTRAS}")},
        has_ensurepip=system.run([sys.executable, "-c", "import ensurepip"])[0] == 0,
    )


def prepare(
    system: System, build: str, extras: list[str], wheels: dict[str, str], pip: dict[str, str]
) -> None:
    """Completes a build without using it. It also gets the extras that /opt/kvraft has.

    `wheels` are the files by name, in base64. `pip` has those of pip itself, if the machine lacks ensurepip.
    """
    directory = system.path(f"{BUILDS}/{build}")
    with system.lock("software", waits=True):  # a node and a gateway may share the machine
        if (directory / _EXTRAS).exists():
            wanted = {*extras, *(directory / _EXTRAS).read_text().split()}
        else:
            wanted = {*extras, *_extras_in(system.path(CURRENT))}
            _create(system, directory, wheels, pip)
        # The wheels of 0.9.0, which a rollback installs, have no constraints.
        constraints = [f"--constraint={each}" for each in directory.glob(_CONSTRAINTS)]
        requirement = f"kvraft[{','.join(sorted(wanted))}]" if wanted else "kvraft"
        _pip_install(system, directory, *constraints, requirement)
        system.output("sync", "--file-system", directory, timeout_s=_PIP_TIMEOUT_S)
        (directory / _EXTRAS).write_text(" ".join(sorted(wanted)))


def switch(system: System, build: str) -> str | None:
    """Links /opt/kvraft to a build. Returns the new name of an installation that was made by hand."""
    current, moved = system.path(CURRENT), None
    if os.path.lexists(current) and current.resolve().parent != system.path(BUILDS).resolve():
        moved = f"{CURRENT}.replaced-{time.strftime('%Y%m%dT%H%M%SZ', time.gmtime())}"
        _move(current, system.path(moved))
    if current.exists() and current.resolve().name != build:
        _link(system.path(PREVIOUS), current.resolve().name)
    _link(current, build)
    for name, program in _COMMANDS.items():
        if not os.path.lexists(system.path(name)):
            system.path(name).symlink_to(program)
    return moved


def remove_unused(system: System) -> None:
    """Deletes the builds that no process uses, except for the current and the previous one."""
    linked = [system.path(each).resolve() for each in (CURRENT, PREVIOUS)]
    command_lines = []
    for file in system.path("/proc").glob("[0-9]*/cmdline"):
        with contextlib.suppress(OSError):  # the process has ended
            command_lines.append(file.read_bytes())
    with system.lock("software", waits=True):
        for directory in system.path(BUILDS).glob("*"):
            is_running = any(bytes(directory) + b"/" in each for each in command_lines)
            if not is_running and directory.resolve() not in linked:
                (directory / _EXTRAS).unlink(missing_ok=True)
                shutil.rmtree(directory)


def uninstall(system: System) -> None:
    """Deletes all builds and their links. An installation that was made by hand stays."""
    if inspect(system)["build"]:
        for name, program in _COMMANDS.items():
            if system.path(name).is_symlink() and os.readlink(system.path(name)) == program:
                system.path(name).unlink()
        system.path(CURRENT).unlink()
    system.path(PREVIOUS).unlink(missing_ok=True)
    if system.path(BUILDS).exists():
        shutil.rmtree(system.path(BUILDS))


def _link(path: Path, build: str) -> None:
    new = path.with_name(".kvraft.new")
    new.unlink(missing_ok=True)
    new.symlink_to(f"{Path(BUILDS).name}/{build}")
    new.rename(path)


def _move(source: Path, target: Path) -> None:
    try:
        source.rename(target)
    except OSError as error:
        if error.errno != errno.EXDEV:  # shutil.move would also empty a mount point
            raise
        shutil.move(source, target)  # overlayfs cannot rename a directory of its image


def _extras_in(directory: Path) -> list[str]:
    return [
        extra
        for extra, package in _PACKAGE_OF_EXTRA.items()
        if any(directory.glob(f"lib/*/site-packages/{package}"))
    ]


def _create(system: System, directory: Path, wheels: dict[str, str], pip: dict[str, str]) -> None:
    if directory.exists():
        shutil.rmtree(directory)
    system.output(sys.executable, "-m", "venv", *(["--without-pip"] if pip else []), directory)
    if (packages := next(directory.glob("lib/*/site-packages"), None)) is None:
        raise MachineError(f"{directory} has no site-packages")
    _unpack(pip, packages)
    with tempfile.TemporaryDirectory() as temporary:
        _unpack(wheels, Path(temporary))
        # Without the index, which may have another package of this name.
        flags = "--no-index", "--no-deps", "--find-links", temporary
        _pip_install(system, directory, *flags, f"kvraft=={directory.name.rpartition('-')[0]}")


def _unpack(files: dict[str, str], directory: Path) -> None:
    for name, data in files.items():
        (directory / name).parent.mkdir(parents=True, exist_ok=True)
        (directory / name).write_bytes(base64.b64decode(data))


def _pip_install(system: System, directory: Path, *arguments: str) -> None:
    """It runs at a low priority, because a node may be serving."""
    pip = "nice", directory / "bin/python", "-m", "pip", "--disable-pip-version-check"
    system.output(*pip, "install", "--quiet", "--no-input", *arguments, timeout_s=_PIP_TIMEOUT_S)
