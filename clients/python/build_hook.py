"""Assembles kvraft-client from the repository's source.

Installers let two distributions overwrite and delete each other's files. So that `kvraft` can be installed,
upgraded and removed beside this one, the two share no module path:

    _kvraft_client/       the packages `kvraft` and `kvctl`, with `server_only.py` for each omitted module
    _kvraft_finder.py     a copy of `finder.py`, the import hook that locates them
    kvraft_client.pth     installs the hook, and has their location for type checkers and editors
    kvraft.py, kvctl.py   copies of `loader.py`, which imports them without the .pth file
    kvraft-stubs/         `kvraft` again, for the type checkers that would stop at kvraft.py (PEP 561)
"""

from __future__ import annotations

import runpy
import shutil
import tempfile
from pathlib import Path
from typing import Any

from hatchling.builders.hooks.plugin.interface import BuildHookInterface

PACKAGES = {"kvraft": "kvraft", "kvctl": "cli/kvctl"}
PRIVATE = "_kvraft_client"
FINDER = "_kvraft_finder"


class BuildHook(BuildHookInterface[Any]):
    """Adds the files to a wheel, or to `src` in a source distribution."""

    def initialize(self, _version: str, build_data: dict[str, Any]) -> None:
        """Assembles the files, unless the build starts from a source distribution."""
        self._scratch = tempfile.TemporaryDirectory()
        files = Path(self.root, "src")
        if not (files / PRIVATE).exists():
            files = Path(self._scratch.name)
            self._assemble(files)
        build_data["force_include"][str(files)] = "src" if self.target_name == "sdist" else ""

    def finalize(self, *_: object) -> None:
        """Removes the temporary files."""
        self._scratch.cleanup()

    def _assemble(self, target: Path) -> None:
        repository = Path(self.root).resolve().parent.parent
        if not (repository / "kvraft" / "client").is_dir():
            raise FileNotFoundError("kvraft-client must be built in clients/python of a complete checkout")
        for name, path in PACKAGES.items():
            self._copy_package(name, repository / path, target / PRIVATE / name)
            shutil.copyfile(Path(self.root, "loader.py"), target / f"{name}.py")
        self._copy_stubs(target / PRIVATE / "kvraft", target / "kvraft-stubs")
        shutil.copyfile(Path(self.root, "finder.py"), target / f"{FINDER}.py")
        (target / "kvraft_client.pth").write_text(f"{PRIVATE}\nimport {FINDER}; {FINDER}.install()\n")
        shutil.copyfile(repository / "LICENSE", target / PRIVATE / "LICENSE")
        server_hook = runpy.run_path(str(repository / "tools" / "packaging" / "build_hook.py"))
        if commit := server_hook["commit_of"](repository):
            (target / PRIVATE / server_hook["COMMIT"]).write_text(commit)

    def _copy_package(self, package: str, source: Path, target: Path) -> None:
        target.mkdir(parents=True)
        for path in source.iterdir():
            name, is_package = f"{package}.{path.stem}", (path / "__init__.py").exists()
            if not is_package and path.suffix not in (".py", ".pyi", ".typed"):
                continue
            if path.name not in ("__init__.py", "py.typed") and not self._includes(name):
                shutil.copyfile(Path(self.root, "server_only.py"), target / f"{path.stem}.py")
            elif is_package:
                self._copy_package(name, path, target / path.name)
            else:
                shutil.copyfile(path, target / path.name)

    def _copy_stubs(self, package: Path, target: Path) -> None:
        """The stubs are partial, so that the omitted modules resolve if `kvraft` is installed too."""
        placeholder = Path(self.root, "server_only.py").read_bytes()
        shutil.copytree(package, target)
        for path in list(target.rglob("*.py")):
            if path.read_bytes() == placeholder:
                path.unlink()
        (target / "__init__.py").rename(target / "__init__.pyi")  # for mypy
        (target / "py.typed").write_text("partial\n")

    def _includes(self, name: str) -> bool:
        """Returns whether a module is listed, is in a listed package, or contains a listed module."""
        listed = self.config["modules"]
        return any(f"{name}.".startswith(f"{each}.") or each.startswith(f"{name}.") for each in listed)
