"""Validates a configuration before it is installed."""

from __future__ import annotations

import base64
import os
import re
import tempfile
from collections.abc import Callable, Mapping, Sequence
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
    """Runs a check of a build's `kvraft` on a preview of /etc/kvraft. Raises MachineError unless it passes.

    `changes` are new contents in base64 by path, or None for a file to delete. They must include the
    configuration file in UTF-8, because the paths in it are redirected to the preview.
    """
    with tempfile.TemporaryDirectory() as temporary:
        preview = f"{temporary}/kvraft"

        def moved(text: str) -> str:
            return re.sub(
                rf"(?<![\w.-]){files.ETC}(?![\w.-])", preview, text.replace(CREDENTIALS, GATEWAY_TLS)
            )

        inside = {name: data for name, data in changes.items() if name.startswith(f"{files.ETC}/")}
        _write_preview(system, inside, moved)
        program = system.path(f"{software.BUILDS}/{build}/bin/kvraft")
        environment = {name: moved(value) for name, value in variables.items()}
        code, printed = system.run([program, *map(moved, arguments)], environment)
    printed = printed.replace(preview, files.ETC)
    if code == _INVALID:
        raise MachineError(f"the configuration is invalid:\n{printed}")
    if code:
        raise MachineError(f"the configuration could not be checked (exit code {code}):\n{printed}")


def check_public(system: System, paths: list[str], groups: Sequence[str]) -> None:
    """Raises MachineError unless the gateway, whose user exists only while it runs, could read the files."""
    for name in paths:
        if not system.passes_test("nobody", groups, "-r", system.path(name)):
            raise MachineError(
                f"the gateway could not read {name}: put the file beside gateway.toml, and name its copy in "
                f"{CREDENTIALS}"
            )


def _write_preview(system: System, changes: Mapping[str, str | None], moved: Callable[[str], str]) -> None:
    """Writes the changed files to their `moved` paths, and links to all the others."""
    directories = {each for name in changes for each in Path(name).parents if each.is_relative_to(files.ETC)}
    for directory in sorted(directories):
        os.mkdir(moved(str(directory)))
    for name, data in changes.items():
        if data is not None:
            text = base64.b64decode(data).decode("latin-1")
            Path(moved(name)).touch(mode=0o600)
            Path(moved(name)).write_bytes((moved(text) if name.endswith(".toml") else text).encode("latin-1"))
    # A link on the machine that leads to a changed file must lead to its new contents.
    previews = {
        Path(os.path.realpath(system.path(name).parent), Path(name).name): moved(name) for name in changes
    }
    for directory in directories:
        for entry in system.path(str(directory)).glob("*"):
            if (name := str(directory / entry.name)) not in changes and Path(name) not in directories:
                os.symlink(previews.get(Path(os.path.realpath(entry)), entry), moved(name))
