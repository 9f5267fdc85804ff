"""An operator who has the directory `chat`."""

from __future__ import annotations

import os
import zipfile
from collections.abc import Mapping
from importlib import resources
from pathlib import Path

from click.testing import CliRunner

from kvraft.commands.main import main
from kvraft.version import __version__
from tests.unit.commands.apply.machines import Network

NODES, GATEWAY = ["10.0.0.1", "10.0.0.2", "10.0.0.3"], "chat.example.org"
_PACKAGED = [
    "machine/features.py",
    *(f"commands/init/kvraft{each}.service" for each in ("", "-gateway", "-push")),
]


def kvraft(*words: str | Path, exit_code: int = 0) -> str:
    result = CliRunner().invoke(main, list(map(str, words)), catch_exceptions=False)
    assert result.exit_code == exit_code, result.output
    return result.output


def write_wheel(
    directory: Path, version: str, package: Path, changed: Mapping[str, str] | None = None
) -> Path:
    """Writes one with only the files that the workstation reads."""
    directory.mkdir(exist_ok=True)
    with zipfile.ZipFile(directory / f"kvraft-{version}-py3-none-any.whl", "w") as wheel:
        for name, text in {
            **{each: (package / each).read_text() for each in _PACKAGED},
            **(changed or {}),
        }.items():
            wheel.writestr(zipfile.ZipInfo(f"kvraft/{name}"), text)
    return directory


class Workstation:
    def __init__(self, root: Path, network: Network) -> None:
        self._root, self._network = root, network
        self.chat = root / "chat"
        for host in (*NODES, GATEWAY):
            network.wipe(host)
        if not self.chat.exists():
            kvraft("init", self.chat, *NODES, f"--gateway={GATEWAY}")

    def wheels(self, version: str = __version__, changed: Mapping[str, str] | None = None) -> Path:
        package = Path(str(resources.files("kvraft")))
        return write_wheel(self._root / f"dist-{version}", version, package, changed)

    def apply(self, *words: str | Path, exit_code: int = 0) -> str:
        return kvraft("apply", self.chat, *words, exit_code=exit_code)

    def refused(self, *words: str | Path) -> str:
        """Returns the output of a run that must leave the services as they are."""
        before, starts = self.snapshot("machines/*/etc", "machines/*/var", "chat"), list(self._network.starts)
        output = self.apply(*words, exit_code=2)
        assert self.snapshot("machines/*/etc", "machines/*/var", "chat") == before
        assert self._network.starts == starts
        return output

    def append(self, pattern: str, line: str) -> None:
        files = list(self.chat.glob(pattern))
        assert files
        for file in files:
            file.write_text(f"{file.read_text()}{line}\n")

    def edit(self, name: str, old: str, new: str) -> None:
        text = (self.chat / name).read_text()
        assert old in text
        (self.chat / name).write_text(text.replace(old, new))

    def snapshot(self, *patterns: str) -> dict[Path, tuple[int, int]]:
        """Identifies the version of each file, by default of all except the locks."""
        tops = (top for each in patterns or ("chat", "machines/*/[eouv]*") for top in self._root.glob(each))
        files = (Path(parent, name) for top in tops for parent, _, names in os.walk(top) for name in names)
        return {each: (each.lstat().st_ino, each.lstat().st_mtime_ns) for each in files}
