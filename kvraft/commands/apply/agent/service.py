"""A systemd unit."""

from __future__ import annotations

import glob
import inspect
import json
import re
from http import HTTPStatus
from pathlib import Path
from typing import TypedDict

from kvraft.commands.apply.agent import node_status, software
from kvraft.commands.apply.agent.system import MachineError, System

UNITS = "/etc/systemd/system"
_SYSTEMD_MIN = 247
"""For LoadCredential."""
_LOG_LINES = 10
_QUOTED_OR_PLAIN = r'"((?:\\.|[^"\\])*)"|(\S+)'
"""A word in a list that `systemctl show` prints."""


class State(TypedDict):
    """The state of a unit."""

    is_running: bool
    """It may still be starting."""
    is_started: bool
    has_failed: bool
    """Also if systemd is about to try again."""
    is_enabled: bool


class Environment(TypedDict):
    """The sources of a unit's variables, in the order in which they override each other."""

    variables: dict[str, str]
    """Those of `Environment=`."""
    files: dict[str, str]
    """The text of each `EnvironmentFile=` by its path; empty if it is missing."""


def claim(system: System, unit: str) -> None:
    """Checks that the machine can run the unit, and excludes other connections for it."""
    if not system.path("/run/systemd/system").is_dir():
        raise MachineError("the machine does not run systemd")
    version = re.search(r"\d+", system.output("systemctl", "--version"))
    if version is None or int(version[0]) < _SYSTEMD_MIN:
        raise MachineError(f"the machine needs systemd {_SYSTEMD_MIN} or newer")
    try:
        system.locks.enter_context(system.lock(unit, waits=False))
    except BlockingIOError:
        raise MachineError(
            f"another `kvraft apply` is working on {unit}, or two subdirectories name this machine. In that "
            "case, write the right SSH destination to a file named `host` in each"
        ) from None


def state(system: System, unit: str) -> State:
    """A unit that is not installed is stopped."""
    printed = system.output("systemctl", "show", "--property=ActiveState,SubState,UnitFileState", unit)
    values = dict(line.split("=", 1) for line in printed.splitlines() if "=" in line)
    has_failed = values["ActiveState"] == "failed" or values["SubState"].startswith("auto-restart")
    is_started = values["ActiveState"] in ("active", "reloading")
    return State(
        is_running=is_started or (values["ActiveState"] == "activating" and not has_failed),
        is_started=is_started,
        has_failed=has_failed,
        is_enabled=values.get("UnitFileState") == "enabled",
    )


def supplementary_groups(system: System, unit: str) -> list[str]:
    """Returns the names or IDs in the unit's `SupplementaryGroups=`."""
    return system.output("systemctl", "show", "--property=SupplementaryGroups", "--value", unit).split()


def environment(system: System, unit: str, paths: list[str]) -> Environment:
    """Reads the variables of a unit and its drop-ins. It also reads `paths`, for a unit that is new."""
    listed = system.output("systemctl", "show", "--property=Environment", "--value", unit)
    words = (
        re.sub(r"\\(.)", r"\1", quoted) or plain for quoted, plain in re.findall(_QUOTED_OR_PLAIN, listed)
    )
    variables = {name: value for name, _, value in (each.partition("=") for each in words)}
    listed = system.output("systemctl", "show", "--property=EnvironmentFiles", "--value", unit)
    files = {}
    for pattern in (*paths, *re.findall(r"(?m)^(.+) \(ignore_errors=\w+\)$", listed)):
        found = map(Path, sorted(glob.glob(str(system.path(pattern)))))
        files[pattern] = "\n".join(each.read_bytes().decode(errors="replace") for each in found)
    return Environment(variables=variables, files=files)


def add_user(system: System, user: str) -> None:
    """Creates a system user, unless it exists."""
    if not system.has_user(user):
        system.output("useradd", "--system", "--home-dir", "/var/lib/kvraft", user)


def reload_unit(system: System, unit: str, *, is_written: bool) -> None:
    """Makes systemd read a changed unit file. That stalls it while a mount hangs, so only then."""
    if (
        is_written
        or system.output("systemctl", "show", "--property=NeedDaemonReload", "--value", unit) != "no"
    ):
        system.output("systemctl", "daemon-reload")


def enable(system: System, unit: str) -> None:
    """Makes it start at boot."""
    system.output("systemctl", "enable", unit)


def machine_id(system: System) -> str:
    """Returns systemd's ID of the machine."""
    return system.path("/etc/machine-id").read_text().strip()


def restart(system: System, unit: str, build: str) -> str | None:
    """Switches to a build, stops the unit and begins to start it. Returns the result of `software.switch`.

    It is one call, so that a lost connection does not leave the unit stopped.
    """
    moved = software.switch(system, build)
    stop(system, unit)
    start(system, unit)
    return moved


def stop(system: System, unit: str) -> None:
    """Returns when the unit has stopped, or systemd has given up on its processes.

    Only the unit limits the wait. A write to a hung mount survives SIGKILL, and systemd then takes four times
    `TimeoutStopSec`. A node has released its ports and its data by then, so it can start again.
    """
    system.output("systemctl", "stop", unit, timeout_s=None)


def start(system: System, unit: str) -> None:
    """Begins to start the unit, and forgets an earlier failure."""
    system.run(["systemctl", "reset-failed", unit])  # fails for a unit that is not loaded
    system.output("systemctl", "start", "--no-block", unit)


def disable(system: System, unit: str) -> None:
    """Keeps the unit from starting at boot, and stops it with the same wait as `stop`."""
    system.output("systemctl", "disable", "--now", unit, timeout_s=None)
    system.run(["systemctl", "reset-failed", unit])


def installed_units(system: System) -> list[str]:
    """Returns all services of kvraft, including those that were installed by hand."""
    return sorted(each.name for each in system.path(UNITS).glob("kvraft*.service"))


def log(system: System, unit: str) -> str:
    """Returns the last lines of its journal."""
    return system.output("journalctl", "--unit", unit, f"--lines={_LOG_LINES}", "--output=cat", "--no-pager")


def status(system: System, socket: str) -> node_status.Status:
    """Queries a node, with the client library of its own installation."""
    python = system.path(f"{software.CURRENT}/bin/python")
    code, printed = system.run([python, "-I", "-c", inspect.getsource(node_status), system.path(socket)])
    last_line = printed.rpartition("\n")[2]
    if code:
        raise MachineError(f"the node does not respond at {socket}: {last_line}")
    result: node_status.Status = json.loads(next(each for each in printed.splitlines() if each[:1] == "{"))
    return result


def check_ready(system: System, host: str, port: int, *, uses_tls: bool) -> None:
    """Raises MachineError unless a gateway or a push worker on this machine passes /readyz."""
    code, body = system.get(host, port, "/readyz", uses_tls=uses_tls)
    if code != HTTPStatus.OK:
        raise MachineError(f"/readyz returns {code}: {body}")
