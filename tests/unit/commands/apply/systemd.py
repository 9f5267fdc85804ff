"""An imitation of `systemctl`, with the results of systemd 252 for services of `Type=notify`."""

from __future__ import annotations

import re
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

START_S, RESTART_S = 1.0, 2.0
UNKILLABLE_STOP_S = 4 * 45.0
"""systemd sends SIGTERM and SIGKILL twice, and waits for the node's `TimeoutStopSec` after each."""
EXIT_USAGE, EXIT_UNAVAILABLE = 2, 3
"""The units are not restarted after the first code."""


@dataclass(frozen=True)
class Process:
    unit: str
    """The text that systemd had loaded, with that of the drop-ins."""
    version: str
    files: dict[str, bytes]
    """By their path in /etc/kvraft."""
    started_s: float


class Systemd:
    """A unit that is enabled or was started keeps its text until a reload. A start never fails at once, and a
    unit that is restarted after a failure is `activating`, like one that starts."""

    def __init__(
        self, directory: Path, now_s: Callable[[], float], execute: Callable[[str, str], Process | int]
    ) -> None:
        """`execute` gets a unit's name and text, and returns its process, or an exit code."""
        self._directory, self._now_s, self._execute = directory, now_s, execute
        self.processes: dict[str, Process] = {}
        self.enabled: set[str] = set()
        self.reloads = 0
        self._loaded: dict[str, str | None] = {}
        self._failures: dict[str, tuple[int, float]] = {}
        """The exit code, and the time of the start."""

    def systemctl(self, arguments: list[str]) -> tuple[int, str]:
        """Returns the exit code and the output."""
        unit = arguments[-1]
        match arguments[:-1]:
            case [] if unit == "--version":
                return 0, "systemd 252 (252.39-1~deb12u1)"
            case [] if unit == "daemon-reload":
                self._reload()
            case ["show", "--property=NeedDaemonReload", "--value"]:
                return 0, "no" if self._text(unit) == self._stored(unit) else "yes"
            case ["show", "--property=SupplementaryGroups", "--value"]:
                return 0, " ".join(re.findall("(?m)^SupplementaryGroups=(.*)", self._text(unit) or ""))
            case ["show", "--property=Environment", "--value"]:
                return 0, " ".join(re.findall("(?m)^Environment=(.*)", self._text(unit) or ""))
            case ["show", "--property=EnvironmentFiles", "--value"]:
                files = re.findall("(?m)^EnvironmentFile=(-?)(.*)", self._text(unit) or "")
                return 0, "\n".join(
                    f"{path} (ignore_errors={'yes' if dash else 'no'})" for dash, path in files
                )
            case ["show", _]:
                active, sub = self._state(unit)
                file = "enabled" if unit in self.enabled else "disabled" if self._text(unit) else ""
                return 0, f"ActiveState={active}\nSubState={sub}\nUnitFileState={file}"
            case ["reset-failed"] if unit not in self._loaded:
                return 1, f"Unit {unit} not loaded."
            case ["reset-failed"]:
                if self._state(unit)[0] == "failed":
                    del self._failures[unit]
            case ["enable"] | ["disable", "--now"] if not self._stored(unit) and unit not in self.enabled:
                return 1, f"Unit file {unit} does not exist."
            case ["enable"]:
                self.enabled.add(unit)
                self._reload()
            case ["disable", "--now"]:
                self.enabled.discard(unit)
                self.stop(unit)
                self._reload()
            case _ if self._text(unit) is None:
                return 5, f"Unit {unit} not found."
            case ["stop"]:
                self.stop(unit)
            case ["start", "--no-block"]:
                self.start(unit)
            case _:
                return 1, "Unknown command verb."
        return 0, ""

    def start(self, unit: str) -> None:
        if unit in self.processes:
            return
        text = self._loaded[unit] = self._text(unit)
        self._failures.pop(unit, None)
        if isinstance(result := self._execute(unit, text), Process):
            self.processes[unit] = result
        else:
            self._failures[unit] = result, self._now_s()

    def stop(self, unit: str) -> None:
        """A unit that has failed for good stays so."""
        self.processes.pop(unit, None)
        if self._state(unit)[0] != "failed":
            self._failures.pop(unit, None)

    def is_active(self, unit: str) -> bool:
        return self._state(unit)[0] == "active"

    def _state(self, unit: str) -> tuple[str, str]:
        if unit in self.processes:
            is_ready = self._now_s() >= self.processes[unit].started_s + START_S
            return ("active", "running") if is_ready else ("activating", "start")
        if unit not in self._failures:
            return "inactive", "dead"
        code, started_s = self._failures[unit]
        elapsed_s = self._now_s() - started_s
        if code == EXIT_USAGE and elapsed_s >= START_S:
            return "failed", "failed"
        return "activating", "start" if elapsed_s % (START_S + RESTART_S) < START_S else "auto-restart"

    def _reload(self) -> None:
        self.reloads += 1
        self._loaded = {
            each: self._stored(each) for each in (*self.enabled, *self.processes, *self._failures)
        }

    def _text(self, unit: str) -> str | None:
        return self._loaded.get(unit, self._stored(unit))

    def _stored(self, unit: str) -> str | None:
        file = self._directory / unit
        drop_ins = sorted(self._directory.glob(f"{unit}.d/*.conf"))
        return "".join(each.read_text() for each in (file, *drop_ins)) if file.exists() else None
