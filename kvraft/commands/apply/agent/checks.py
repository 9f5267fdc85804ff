"""Validates a configuration before it is installed."""

from __future__ import annotations

import base64
import shutil
import tempfile
from pathlib import Path

from kvraft.commands.apply.agent import files, software
from kvraft.commands.apply.agent.system import MachineError, System

CREDENTIALS = "/run/credentials/kvraft-gateway.service"
"""Where systemd copies the gateway's files from `GATEWAY_TLS`."""
GATEWAY_TLS = f"{files.ETC}/gateway-tls"
_INVALID = 2


def validate(
    system: System,
    build: str,
    arguments: list[str],
    variables: dict[str, str],
    changes: dict[str, str | None],
) -> None:
    """Runs a check of a build's `kvraft` on a copy of /etc/kvraft. Raises MachineError unless it passes.

    `changes` are new contents in base64 by path, or None for a file to delete.
    """
    with tempfile.TemporaryDirectory() as temporary:
        copy = f"{temporary}/kvraft"

        def moved(text: str) -> str:
            return text.replace(CREDENTIALS, GATEWAY_TLS).replace(f"{files.ETC}/", f"{copy}/")

        if system.path(files.ETC).exists():
            ignored = shutil.ignore_patterns(Path(files.REPLACED).name)
            shutil.copytree(system.path(files.ETC), copy, ignore=ignored, ignore_dangling_symlinks=True)
        for name, data in changes.items():
            if name.startswith(f"{files.ETC}/"):
                _change(Path(moved(name)), data)
        for file in Path(copy).rglob("*.toml"):
            file.write_bytes(moved(file.read_bytes().decode("latin-1")).encode("latin-1"))
        program = system.path(f"{software.BUILDS}/{build}/bin/kvraft")
        environment = {name: moved(value) for name, value in variables.items()}
        code, printed = system.run([program, *map(moved, arguments)], environment)
    printed = printed.replace(copy, files.ETC)
    if code == _INVALID:
        raise MachineError(f"the configuration is invalid:\n{printed}")
    if code:
        raise MachineError(f"the configuration could not be checked (exit code {code}):\n{printed}")


def check_public(system: System, paths: list[str]) -> None:
    """Raises MachineError unless the gateway, whose user exists only while it runs, could read the files."""
    for name in paths:
        code, printed = system.run(["runuser", "-u", "nobody", "--", "test", "-r", system.path(name)])
        if code and printed:
            raise MachineError(f"{name} could not be checked: {printed}")
        if code:
            raise MachineError(
                f"the gateway could not read {name}: put the file beside gateway.toml, and name its copy in "
                f"{CREDENTIALS}"
            )


def _change(path: Path, data: str | None) -> None:
    path.unlink(missing_ok=True)
    if data is not None:
        path.parent.mkdir(parents=True, exist_ok=True)
        path.touch(mode=0o600)
        path.write_bytes(base64.b64decode(data))
