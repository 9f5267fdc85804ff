"""Compares a process's machine with the directory."""

from __future__ import annotations

import base64
import difflib
import re
from collections.abc import Iterator

from kvraft.api import text_files
from kvraft.commands.apply.agent import files, permissions, service, software, storage
from kvraft.commands.apply.agent.files import digest_of
from kvraft.commands.apply.connection import Connection
from kvraft.commands.apply.targets import NODE, Target
from kvraft.commands.init.unit_storage import directories_in
from kvraft.media.settings import S3_SCHEME

_SECRET = re.compile(r"""(Environment=|SetCredential=|\bjoin *= *|://[^/\s"']*:(?=[^/\s]*@)).*""")
"""What follows its group may be a secret."""


class Plan:
    """A process's machine as it was found, and the changes that it needs."""

    def __init__(self, target: Target, connection: Connection) -> None:
        """Changes nothing. Raises MachineError."""
        self.call = connection.call
        self.call(service.claim, target.kind.unit)
        if target.kind is NODE:
            target = target.with_storage_in(self.call(storage.follow_links, directories_in(target.settings)))
        self.target = target
        self.state = self.call(service.state, target.kind.unit)
        self.machine_id = self.call(service.machine_id)
        self.software = self.call(software.inspect)
        self.has_data = target.kind is NODE and self.call(storage.has_data, target.data_directory)
        record = self.call(files.read_record, target.kind.unit)
        is_own = record is not None and record["identity"] == target.identity
        self.record = record if is_own else None
        self.other_identity = None if record is None or is_own else record["identity"]
        """The process that `kvraft apply` has installed here instead."""
        self._recorded = self.record["digests"] if self.record else {}
        self.found = self.call(files.find, sorted({*target.files, *self._recorded}))
        self.digests = {path: digest_of(file.wanted) for path, file in target.files.items()}
        wanted = {
            path: permissions.Permissions(owner=file.owner, mode=file.mode)
            for path, file in target.files.items()
        }
        groups = self.call(service.supplementary_groups, target.kind.unit)
        self.repairs = self.call(permissions.find_wrong, wanted, groups)
        """The right permissions of the paths that have wrong ones."""

    def refresh_state(self) -> None:
        """A unit may have started or stopped since the inspection. Raises MachineError."""
        self.state = self.call(service.state, self.target.kind.unit)

    def forget(self, path: str) -> None:
        """Drops a file that has been deleted from the directory and from the machine."""
        del self.target.files[path], self.digests[path]
        self.found.pop(path, None)

    @property
    def writes(self) -> list[str]:
        """The paths that are missing or differ."""
        return [path for path, digest in self.digests.items() if self._digest_found(path) != digest]

    @property
    def removals(self) -> list[str]:
        """The installed files that have left the directory, unless they were edited."""
        return [path for path in self.found if path not in self.digests and not self.is_edited(path)]

    @property
    def abandoned(self) -> list[str]:
        """The edited files that have left the directory. They now belong to the machine."""
        return [path for path in self.found if path not in self.digests and self.is_edited(path)]

    def is_edited(self, path: str) -> bool:
        """Returns whether the machine has a file that came from somewhere else than the directory."""
        if path not in self.found:
            return False
        known = {self._recorded.get(path), self.digests.get(path)}
        if path in self.target.files and (stored := self.target.files[path].stored) is not None:
            known.add(digest_of(stored))
        return self.found[path]["is_link"] or self.found[path]["digest"] not in known

    @property
    def is_installed(self) -> bool:
        """Whether the machine has had this node, even if only from install.sh."""
        key = f"{files.ETC}/tls/peer-key.pem"
        return self.record is not None or (key in self.found and key not in self.writes)

    def installed_setting(self, key: str) -> str:
        """Returns a setting of the machine's configuration, or the wanted one if that is unknown."""
        wanted = str(self.target.settings.get(key, ""))
        if f"KVRAFT_{key.upper()}" in self.target.variables:
            return wanted
        return str(self._installed_config().get(key, wanted))

    def new_directory(self, key: str) -> str:
        """Returns the directory that a node's setting names, or an empty string if the machine is known to
        have that setting already."""
        wanted = str(self.target.settings.get(key, ""))
        if f"KVRAFT_{key.upper()}" in self.target.variables:  # that file may hold secrets, so it is not read
            is_installed = f"{files.ETC}/{NODE.environment}" not in self.writes
        else:
            is_installed = self._installed_config().get(key) == wanted
        return "" if is_installed or wanted.startswith(S3_SCHEME) else wanted

    def _installed_config(self) -> dict[str, object]:
        found = self.found.get(f"{files.ETC}/{self.target.kind.config}")
        try:
            table = (
                {} if found is None else text_files.parse_toml((found["text"] or "").removeprefix("\ufeff"))
            )
        except ValueError:
            return {}
        return {key.lower(): value for key, value in table.items()}

    def fingerprint(self, build: str) -> str:
        """Returns a digest of everything that the process reads only at its start."""
        read_once = [
            f"{path} {self.digests[path]}" for path in sorted(self.digests) if self._is_read_once(path)
        ]
        return digest_of("\n".join([build, *read_once]).encode())

    def needs_restart(self, build: str) -> bool:
        """Also true if an earlier run was interrupted before the restart."""
        if self.record is None or self.record["running"] != self.fingerprint(build):
            return True
        return self.software["build"] != build or any(map(self._is_read_once, self.writes))

    def encoded(self, path: str) -> str:
        """Returns the wanted contents in base64."""
        return base64.b64encode(self.target.files[path].wanted).decode()

    def describe_edits(self, paths: list[str]) -> Iterator[str]:
        """Yields a text for each edited one of these files. It shows no secret."""
        for path in filter(self.is_edited, paths):
            found, file = self.found[path], self.target.files.get(path)
            if found["is_link"]:
                yield f"{path} is a symbolic link"
                continue
            lines = [f"{path} was edited on the machine" if path in self._recorded else f"{path} differs"]
            if found["text"] is not None and file is not None:
                wanted = file.wanted.decode(errors="replace").splitlines()
                names = "machine", str(file.source)
                lines += difflib.unified_diff(found["text"].splitlines(), wanted, *names, n=0, lineterm="")
            yield _SECRET.sub(r"\1...", "\n".join(lines))

    def _digest_found(self, path: str) -> str | None:
        return self.found[path]["digest"] if path in self.found else None

    def _is_read_once(self, path: str) -> bool:
        return self.target.files[path].needs_restart
