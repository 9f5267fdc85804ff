"""Installed files, and the record that reveals later edits."""

from __future__ import annotations

import base64
import codecs
import contextlib
import errno
import hashlib
import json
import os
import shutil
import stat
import tempfile
import time
from pathlib import Path
from typing import TypedDict

from kvraft.commands.apply.agent.system import MachineError, System

ETC = "/etc/kvraft"
REPLACED = f"{ETC}/replaced"
_RECORDS = f"{ETC}/applied"
_ACL = "system.posix_acl_access"
_WITHOUT_SECRETS = (".toml", ".service", ".conf")


class Found(TypedDict):
    """A file on the machine."""

    digest: str
    is_link: bool
    text: str | None
    """None if it may be secret."""


class Upload(TypedDict):
    """A file to install. One that exists keeps its mode, owner and ACL."""

    base64: str
    mode: int
    owner: str


class Record(TypedDict):
    """The last installation of a unit."""

    identity: str
    """The deployment and its subdirectory."""
    digests: dict[str, str]
    """By path."""
    running: str
    """A digest of the software and files with which the process was started; empty if a restart is due."""


def digest_of(data: bytes) -> str:
    """Returns the digest by which files are compared."""
    return hashlib.sha256(data).hexdigest()


def decoded(data: bytes) -> str:
    """Returns the text of a configuration file, which may have a byte order mark."""
    is_utf_16 = data.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE))
    return data.decode("utf-16" if is_utf_16 else "utf-8-sig", errors="replace")


def find(system: System, paths: list[str]) -> dict[str, Found]:
    """Returns those that exist."""
    found: dict[str, Found] = {}
    for name in paths:
        path = system.path(name)
        if os.path.lexists(path):
            data = path.read_bytes() if path.exists() else b""
            text = decoded(data) if name.endswith(_WITHOUT_SECRETS) else None
            found[name] = Found(digest=digest_of(data), is_link=path.is_symlink(), text=text)
    return found


def save_copies(system: System, paths: list[str]) -> str:
    """Keeps files that are about to be replaced or deleted. Returns the directory of the copies."""
    parent = system.path(REPLACED)
    parent.mkdir(mode=0o700, parents=True, exist_ok=True)
    directory = Path(tempfile.mkdtemp(prefix=time.strftime("%Y%m%dT%H%M%SZ-", time.gmtime()), dir=parent))
    for name in paths:
        copy = directory / name.lstrip("/")
        copy.parent.mkdir(parents=True, exist_ok=True)
        shutil.copy2(system.path(name), copy, follow_symlinks=False)
    return f"{REPLACED}/{directory.name}"


def install(system: System, uploads: dict[str, Upload]) -> None:
    """Replaces each file atomically, because a process may reload it at any time."""
    system.path(ETC).mkdir(mode=0o755, exist_ok=True)
    for name, upload in uploads.items():
        path = system.path(name)
        for directory in reversed([each for each in path.parents if not each.exists()]):
            directory.mkdir(mode=0o755 if upload["mode"] & stat.S_IROTH else 0o700)
            system.set_owner(directory, upload["owner"])
        _write(system, path, base64.b64decode(upload["base64"]), upload["mode"], upload["owner"])


def remove(system: System, paths: list[str]) -> None:
    """Deletes the files, and the directories of /etc/kvraft and of drop-ins that become empty."""
    for name in paths:
        path = system.path(name)
        path.unlink(missing_ok=True)
        with contextlib.suppress(OSError):  # it has other files
            for directory in path.parents:
                if directory.is_relative_to(system.path(ETC)) or directory.name.endswith(".service.d"):
                    directory.rmdir()


def read_record(system: System, unit: str) -> Record | None:
    """Returns None if `kvraft apply` has not installed the unit."""
    try:
        record: Record = json.loads(system.path(record_path(unit)).read_bytes())
    except FileNotFoundError:
        return None
    except ValueError:
        raise MachineError(f"{record_path(unit)} is damaged; delete it") from None
    return record


def write_record(system: System, unit: str, record: Record) -> None:
    """Only root can read it, because it has the digests of secrets."""
    path = system.path(record_path(unit))
    path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
    _write(system, path, json.dumps(record, indent=2).encode(), 0o600, "root")


def record_path(unit: str) -> str:
    """Returns the file with a unit's record."""
    return f"{_RECORDS}/{unit}.json"


def _acl_of(path: Path) -> bytes:
    """Returns the access ACL as Linux stores it; empty if there is none."""
    try:
        return os.getxattr(path, _ACL) if hasattr(os, "getxattr") else b""
    except OSError as error:
        if error.errno not in (errno.ENODATA, errno.ENOTSUP):
            raise
        return b""


def _write(system: System, path: Path, data: bytes, mode: int, owner: str) -> None:
    descriptor, temporary = tempfile.mkstemp(prefix=f".{path.name}.", dir=path.parent)
    try:
        with open(descriptor, "wb") as file:
            file.write(data)
            file.flush()
            if path.exists() and not path.is_symlink():
                present = path.stat()
                os.fchown(descriptor, present.st_uid, present.st_gid)
                os.fchmod(descriptor, stat.S_IMODE(present.st_mode))
                if acl := _acl_of(path):
                    os.setxattr(descriptor, _ACL, acl)
            else:
                os.fchmod(descriptor, mode)
                system.set_owner(Path(temporary), owner)
            os.fsync(descriptor)
        os.rename(temporary, path)
    finally:
        Path(temporary).unlink(missing_ok=True)
    system.sync_directory(path.parent)
