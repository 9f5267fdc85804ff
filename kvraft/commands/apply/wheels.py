"""The software to install: the wheels of one version, which the deployment's directory keeps."""

from __future__ import annotations

import base64
import hashlib
import io
import re
import zipfile
from dataclasses import dataclass
from functools import cached_property
from importlib import metadata
from pathlib import Path

from kvraft.api import text_files
from kvraft.storage.data_directory import write_atomically
from kvraft.version import __version__

_WHEEL_BYTES_MAX = 256 << 20
_PATTERN = "kvraft-*.whl"
_OLDEST = "0.9.0"
"""The oldest release that can share a cluster with this one."""


def release_of(version: str) -> tuple[int, ...]:
    """Returns a key by which versions are ordered."""
    return tuple(map(int, re.findall(r"\d+", version)[:3]))


def _files_in(directory: Path) -> dict[str, bytes]:
    files = sorted(directory.glob(_PATTERN))
    return {each.name: text_files.read_bytes(each, _WHEEL_BYTES_MAX) for each in files}


@dataclass(frozen=True)
class Wheels:
    """The wheels for all platforms and versions of Python, among which pip chooses on each machine."""

    version: str
    files: dict[str, bytes]

    @classmethod
    def read(cls, directory: Path) -> Wheels:
        """Raises ValueError, OSError."""
        files = _files_in(directory)
        versions = sorted({name.split("-")[1] for name in files})
        if not versions:
            raise ValueError(f"{directory} has no {_PATTERN}; give --wheels the result of `make release`")
        if len(versions) > 1:
            raise ValueError(f"{directory} has the wheels of {' and '.join(versions)}; keep one version")
        if release_of(versions[0]) > release_of(__version__):
            raise ValueError(f"this is kvraft {__version__}; install {versions[0]} on the workstation first")
        if release_of(versions[0]) < release_of(_OLDEST):
            raise ValueError(f"`kvraft apply` installs {_OLDEST} or later, not {versions[0]}")
        for name, data in files.items():
            if not zipfile.is_zipfile(io.BytesIO(data)):
                raise ValueError(f"{directory / name} is damaged")
        return cls(versions[0], files)

    @cached_property
    def build(self) -> str:
        """The name of their installation. It distinguishes two builds of one version."""
        digests = b"".join(hashlib.sha256(each).digest() for each in self.files.values())
        return f"{self.version}-{hashlib.sha256(digests).hexdigest()[:12]}"

    @cached_property
    def encoded(self) -> dict[str, str]:
        """The files in base64."""
        return {name: base64.b64encode(data).decode() for name, data in self.files.items()}

    @property
    def feature_level(self) -> int:
        """The highest that they support. Raises ValueError."""
        found = re.search(r"(?m)^LATEST\b.*= (\d+)", self.text_of("kvraft/machine/features.py"))
        if found is None:
            raise ValueError(f"the wheels of {self.version} do not name their feature level")
        return int(found[1])

    def text_of(self, path: str) -> str:
        """Returns a file that all of them have. Raises ValueError."""
        name, data = next(iter(self.files.items()))
        try:
            with zipfile.ZipFile(io.BytesIO(data)) as archive:
                return archive.read(path).decode()
        except (KeyError, zipfile.BadZipFile) as error:
            raise ValueError(f"{name} is damaged: {error}") from None

    def are_in(self, directory: Path) -> bool:
        """Returns whether it has these wheels and no others. Raises OSError."""
        return _files_in(directory) == self.files

    def store(self, directory: Path) -> None:
        """Replaces the wheels there. Raises OSError."""
        directory.mkdir(mode=0o700, exist_ok=True)
        for name, data in self.files.items():
            write_atomically(directory / name, data)
        for file in directory.glob(_PATTERN):
            if file.name not in self.files:
                file.unlink()


def own_pip() -> dict[str, str]:
    """Returns the files of the workstation's pip in base64, if it has one. Raises OSError."""
    try:
        files = metadata.files("pip") or []
    except metadata.PackageNotFoundError:
        return {}
    sources = (each for each in files if each.parts[0].startswith("pip") and each.suffix != ".pyc")
    return {str(each): base64.b64encode(each.read_binary()).decode() for each in sources}
