"""Compares a process's machine with the directory."""

from __future__ import annotations

import base64
import difflib
import re
from collections.abc import Iterator, Mapping
from contextlib import suppress
from dataclasses import replace

from kvraft.api import text_files
from kvraft.commands.apply import units
from kvraft.commands.apply.agent import files, permissions, service, software, storage
from kvraft.commands.apply.agent.files import digest_of
from kvraft.commands.apply.connection import Connection
from kvraft.commands.apply.targets import DATA_DIRECTORY, NODE, Target, directories_in
from kvraft.commands.init import variables
from kvraft.media.settings import S3_SCHEME

_SECRET = re.compile(r"""(Environment=|SetCredential=|\bjoin *= *|://[^/\s"']*:(?=[^/\s]*@)).*""")
"""What follows its group may be a secret."""


class Plan:
    """A process's machine as it was found, and the changes that it needs."""

    def __init__(self, target: Target, connection: Connection) -> None:
        """Inspects the machine, and changes nothing. Raises MachineError, ValueError."""
        self.call, unit = connection.call, target.kind.unit
        self.call(service.claim, unit)
        record = self.call(files.read_record, unit)
        is_own = record is not None and record["identity"] == target.identity
        self.record = record if is_own else None
        self.other_identity = None if record is None or is_own else record["identity"]
        """The process that `kvraft apply` has installed here instead."""
        self._recorded = self.record["digests"] if self.record else {}
        paths = [each.removeprefix("-") for each in units.listed(target.unit_text, "EnvironmentFile")]
        self._environment = self.call(service.environment, unit, paths)
        self.target = self._with_storage(replace(target, variables=self._variables_of(target)))
        self.state = self.call(service.state, unit)
        self.machine_id = self.call(service.machine_id)
        self.software = self.call(software.inspect)
        self.has_data = target.kind is NODE and self.call(storage.has_data, self.target.data_directory)
        self.found = self.call(files.find, sorted({*self.target.files, *self._recorded}))
        self.digests = {path: digest_of(file.wanted) for path, file in self.target.files.items()}
        own_groups = units.listed(target.unit_text, "SupplementaryGroups")
        self.groups = sorted({*own_groups, *self.call(service.supplementary_groups, unit)})
        """Those that the unit and its drop-ins add to the groups of its user."""
        self.repairs = self.call(permissions.find_wrong, self.permissions, self.groups)
        """The paths that have a wrong owner or mode."""

    def _variables_of(self, target: Target) -> dict[str, str]:
        """Returns the variables that the process will get from its unit, its drop-ins, the directory's files
        and those that only the machine has."""
        found = dict(self._environment["variables"])
        for path, text in self._environment["files"].items():
            if path in target.files:
                found |= variables.parse(target.files[path].wanted.decode(), path)
            elif self._recorded.get(path) != digest_of(text.encode()):  # otherwise it will be deleted
                found |= variables.parse(text, path)
        return target.variables | found

    def _with_storage(self, target: Target) -> Target:
        """Returns a target that can write to the directories to which its settings lead on this machine."""
        if target.kind is not NODE:
            return target
        own_data = [] if target.data_directory == DATA_DIRECTORY else [target.data_directory]
        directories = [*directories_in(target.settings), *own_data]
        return target.with_storage_in(self.call(storage.follow_links, directories))

    @property
    def permissions(self) -> dict[str, permissions.Permissions]:
        """Those with which each file is installed."""
        return {
            path: permissions.Permissions(owner=file.owner, mode=file.mode)
            for path, file in self.target.files.items()
        }

    def upload(self, path: str) -> files.Upload:
        """Returns the wanted file for `files.install`."""
        file = self.target.files[path]
        return files.Upload(base64=self.encoded(path), mode=file.mode, owner=file.owner)

    def install(self, path: str, data: bytes) -> None:
        """Replaces one of the files on the machine, for a node that is stopped. Raises MachineError."""
        self.target.files[path] = replace(self.target.files[path], stored=data, wanted=data)
        self.call(files.install, {path: self.upload(path)})
        self.digests[path] = digest_of(data)
        self._recorded[path] = self.digests[path]

    def record_start(self) -> None:
        """Records that the process starts with the files of `install`. Raises MachineError."""
        if self.record is not None:
            running = self.fingerprint(self.software["build"])
            record = files.Record(identity=self.target.identity, digests=self._recorded, running=running)
            self.call(files.write_record, self.target.kind.unit, record)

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
        found, unit = self.found[path], self.target.kind.unit
        if found["is_link"]:
            return True
        if path not in self._recorded and path == f"{service.UNITS}/{unit}":
            # The install.sh of earlier releases adapted the unit to the machine.
            storage_paths = directories_in(self.target.settings)
            if not units.is_edited(unit, found["text"] or "", [], storage_paths):
                return False
        known = {self._recorded.get(path), self.digests.get(path)}
        if path in self.target.files and (stored := self.target.files[path].stored) is not None:
            known.add(digest_of(stored))
        return found["digest"] not in known

    @property
    def is_installed(self) -> bool:
        """Whether the machine has had this node, even if only from the script of an earlier release."""
        key = f"{files.ETC}/tls/peer-key.pem"
        return self.record is not None or (key in self.found and key not in self.writes)

    def installed_setting(self, key: str) -> str:
        """Returns a setting of the machine's configuration, or the wanted one if that is unknown."""
        return str(self._installed_settings().get(key, self.target.settings.get(key, "")))

    def new_directory(self, key: str) -> str:
        """Returns the directory that a node's setting names, or an empty string if the machine is known to
        have that setting already."""
        wanted = str(self.target.settings.get(key, ""))
        is_installed = self._installed_settings().get(key) == wanted
        return "" if is_installed or wanted.startswith(S3_SCHEME) else wanted

    def _installed_settings(self) -> Mapping[str, object]:
        """Returns a node's settings on the machine, without those of a file that is invalid."""
        settings: dict[str, object] = {}
        if found := self.found.get(self.target.config_path):
            with suppress(ValueError):
                settings |= {k.lower(): v for k, v in text_files.parse_toml(found["text"] or "").items()}
        settings |= variables.settings_in(self._environment["variables"])
        for path, text in self._environment["files"].items():
            with suppress(ValueError):
                settings |= variables.settings_in(variables.parse(text, path))
        return settings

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
                wanted = files.decoded(file.wanted).splitlines()
                names = "machine", str(file.source or "generated")
                lines += difflib.unified_diff(found["text"].splitlines(), wanted, *names, n=0, lineterm="")
            yield _SECRET.sub(r"\1...", "\n".join(lines))

    def _digest_found(self, path: str) -> str | None:
        return self.found[path]["digest"] if path in self.found else None

    def _is_read_once(self, path: str) -> bool:
        return self.target.files[path].needs_restart
