"""Reads a class of settings from a TOML file, overridden by KVRAFT_* variables, and those by flags.

A setting is declared once, as a field of a subclass of `BaseSettings` whose docstring is its help:

    timeout_s: Annotated[float, seconds(1, 60), "timeout"] = 5.0

The third argument is the key, if that differs from the field's name. The annotations must be evaluated, so
the module must not import `annotations` from `__future__`.

An error names the value's source, and never repeats an invalid value, which may be a misplaced secret.
"""

from __future__ import annotations

import os
import re
from collections.abc import Collection, Mapping
from contextlib import suppress
from dataclasses import MISSING, Field, dataclass, field, fields, replace
from difflib import get_close_matches
from functools import reduce
from operator import getitem
from pathlib import Path
from typing import Any, ClassVar, NamedTuple, NoReturn, TypeVar, cast, get_args

from kvraft.api import removed, text_files
from kvraft.config.values import BOOLEAN, ConfigError, ExplainedError, Kind, one_of
from kvraft.process.logs import LogFormat, LogLevel

SettingsT = TypeVar("SettingsT", bound="BaseSettings")
Keys = Collection[str]

_TOML_TYPES = {str: "string", int: "integer", float: "float", bool: "boolean", list: "array", dict: "table"}
LOG_LEVEL = one_of(get_args(LogLevel), "LEVEL")
LOG_FORMAT = one_of(get_args(LogFormat), "FORMAT")


def environment_variable(key: str) -> str:
    """Returns the variable that sets a key."""
    return f"KVRAFT_{key.upper()}"


def flag(key: str) -> str:
    """Returns the flag that sets a key."""
    return "--initial-member" if key == "initial_members" else f"--{key.replace('_', '-')}"


@dataclass(frozen=True, slots=True)
class Place:
    """A file, or a key in it. `place / key` is a key of its table, or an index of its array."""

    file: Path
    text: str = field(default="", repr=False)
    directory: Path = Path()
    """The start of relative paths."""
    keys: tuple[str | int, ...] = ()

    def __truediv__(self, key: str | int) -> Place:
        return replace(self, keys=(*self.keys, key))

    def __str__(self) -> str:
        names = ".".join(each for each in self.keys if isinstance(each, str))
        return f"{self.file}: {self._line()}{names}" if names else str(self.file)

    def _line(self) -> str:
        """Returns "line N: ", or an empty string if the key is not spelled out in the text.

        tomllib reports no positions, so this appends its offset to every occurrence of the key's name, and
        looks up which one the parser puts in the key's table.
        """
        if isinstance(self.keys[-1], int):  # an item of an array has no name, but its first key has
            item: Any = reduce(getitem, self.keys, cast(Any, text_files.parse_toml(self.text)))
            has_key = isinstance(item, dict) and item
            return (self / next(iter(item)) if has_key else replace(self, keys=self.keys[:-1]))._line()
        prefix = f"{self.keys[-1]}-at-"
        name = rf"(?<![\w-]){re.escape(self.keys[-1])}(?=[\"']?[ \t]*[=.\]])"
        with suppress(ValueError, LookupError):
            marked: Any = text_files.parse_toml(re.sub(name, lambda at: f"{prefix}{at.start()}", self.text))
            siblings = reduce(getitem, self.keys[:-1], marked)
            offset = min(int(each.removeprefix(prefix)) for each in siblings if each.startswith(prefix))
            number = self.text.count("\n", 0, offset) + 1
            return f"line {number}: "
        return ""


@dataclass(frozen=True, kw_only=True)
class BaseSettings:
    """Validated settings. All methods that check them raise ConfigError."""

    REMOVED: ClassVar[Keys] = ()
    """The keys of `kvraft.api.removed` that are still accepted."""
    PATHS_START_AT_FILE: ClassVar[bool] = False
    """Whether the file's relative paths start at its directory, instead of the working directory."""

    sources: Mapping[str, Place | str] = field(default_factory=dict, compare=False, repr=False)
    """The source of each key that is set."""
    notices: tuple[str, ...] = field(default=(), compare=False)
    """One message for each removed setting that was found."""

    @classmethod
    def ignored_variables(cls, environment: Mapping[str, str], in_file: Keys, in_flags: Keys) -> Keys:  # noqa: ARG003
        """Returns the keys whose variables do not apply, given the keys that the file and the flags set."""
        return ()

    @classmethod
    def derive(cls, found: Found) -> None:
        """Adds the defaults that depend on other settings."""

    def check(self) -> None:
        """Checks the rules that involve several settings."""

    def refuse(self, key: str, problem: str) -> NoReturn:
        """Raises the error for a key that is set."""
        raise ConfigError(f"{self.sources[key]} {problem}")

    def check_needs(self, key: str, *needed: str) -> None:
        """Refuses a key that is set without all of `needed`."""
        if key in self.sources and (missing := [each for each in needed if each not in self.sources]):
            self.refuse(key, f"is set, but {missing[0]} is not: set both or neither")

    def check_together(self, *keys: str) -> None:
        """Refuses any of these keys without the others."""
        for key in keys:
            self.check_needs(key, *keys)

    def check_reload(self, new: BaseSettings, reloadable: Keys = ()) -> None:
        """Refuses new settings that differ in a key outside `reloadable`."""
        names = {key: each.field.name for key, each in declared(type(self)).items() if key not in reloadable}
        if changed := sorted(key for key, name in names.items() if getattr(self, name) != getattr(new, name)):
            raise ConfigError(f"{', '.join(changed)} changed, which needs a restart; no setting was applied")


class Setting(NamedTuple):
    """The declaration of a key."""

    field: Field[Any]
    kind: Kind

    @property
    def default(self) -> object:
        """The default, or MISSING if the key is required."""
        return self.field.default if self.field.default_factory is MISSING else self.field.default_factory()


def declared(cls: type[BaseSettings]) -> Mapping[str, Setting]:
    """Returns the settings of a class, by key."""
    settings = {}
    for each in fields(cls):
        match getattr(each.type, "__metadata__", ()):
            case [kind]:
                settings[each.name] = Setting(each, kind)
            case [kind, key]:
                settings[key] = Setting(each, kind)
    return settings


class Found:
    """The values that have been read so far, by key. All methods raise ConfigError."""

    def __init__(self, cls: type[BaseSettings], only_table: Place | None = None) -> None:
        """`only_table` is the place of a table whose keys have no variables or flags."""
        self._declared, self._removed, self._only_table = declared(cls), cls.REMOVED, only_table
        self.values: dict[str, Any] = {}
        self.sources: dict[str, Place | str] = {}
        self._notices: list[str] = []
        self._implied: dict[str, Place | str] = {}
        """The keys that a removed setting turns on, each with its source."""

    def read_table(self, table: Mapping[str, object], place: Place) -> None:
        """Reads the keys of a TOML table, in any letter case."""
        for key, (value, source) in entries(table, place).items():
            if key not in self._declared and key not in self._removed:
                close = get_close_matches(key, self._declared, n=1)
                hint = f"did you mean {close[0]}?" if close else f"valid keys are {', '.join(self._declared)}"
                raise ConfigError(f"{source} is an unknown key; {hint}")
            self.read(key, value, source)

    def read(self, key: str, value: object, source: Place | str) -> None:
        """Reads one value, which overrides an earlier one."""
        if key in self._declared:
            self.values[key], self.sources[key] = parse_value(self._declared[key].kind, value, source), source
        elif (successor := removed.SUCCESSORS.get(key, "")) in self._declared:
            self._notices.append(removed.successor_notice(str(source), successor))
            if key == removed.DEFAULTS or parse_value(BOOLEAN, value, source):
                self._implied[successor] = source
        else:
            self._notices.append(removed.notice(str(source)))

    def set_default(self, key: str, value: object, source: Place | str) -> None:
        """Sets a key, unless it is set already."""
        if key not in self.values:
            self.values[key], self.sources[key] = value, source

    def require(self, *keys: str) -> None:
        """Refuses the first of these keys that is not set."""
        for key in (each for each in keys if each not in self.values):
            allowed = self._declared[key].kind.allowed
            if self._only_table is not None:
                raise ConfigError(f"{self._only_table} has no {key}, which must be {allowed}")
            ways = f"in the configuration file, with {environment_variable(key)} or with {flag(key)}"
            raise ConfigError(f"{key} is not set; set it {ways}: {allowed}")

    def build(self, cls: type[SettingsT]) -> SettingsT:
        """Returns the settings with their defaults, checked as a whole."""
        for key, source in self._implied.items():
            self.set_default(key, True, source)
        cls.derive(self)
        self.require(*(key for key, each in self._declared.items() if each.default is MISSING))
        values = {self._declared[key].field.name: value for key, value in self.values.items()}
        settings = cls(**values, sources=self.sources, notices=tuple(self._notices))
        settings.check()
        return settings


def read_file(file: Path) -> tuple[dict[str, Any], Place]:
    """Returns the table of a TOML file, and its place. Raises ConfigError."""
    try:
        text = text_files.read_settings(file)
        return text_files.parse_toml(text), Place(file, text)
    except OSError as error:
        raise ConfigError(f"{file}: cannot be read: {error.strerror}") from None
    except ValueError as error:
        raise ConfigError(f"{file}: {error}") from None


def entries(table: Mapping[str, Any], place: Place) -> dict[str, tuple[Any, Place]]:
    """Returns each value and its place, by its key in lower case. Raises ConfigError for a repeated key."""
    found: dict[str, tuple[Any, Place]] = {}
    for name, value in table.items():
        if (key := name.lower()) in found:
            raise ConfigError(f"{place / name} repeats {found[key][1]}; keep only one")
        found[key] = value, place / name
    return found


def parse_value(kind: Kind, value: Any, source: Place | str) -> Any:
    """Returns a value from a file, a variable or a flag. Raises ConfigError."""
    if isinstance(source, Place) and type(value) not in kind.toml_types:
        found = _TOML_TYPES.get(type(value), "date or time")
        raise ConfigError(f"{source} must be {kind.allowed}, not a TOML {found}")
    try:
        if isinstance(source, Place):
            if kind.read_tables is not None:
                return kind.read_tables(value, source)
            if kind.name == "FILE" and value and not value.startswith("~"):
                value = os.path.join(source.directory, value)
        elif kind.is_repeatable and isinstance(value, str):
            value = value.split()
        return kind.parse(value)
    except ConfigError:
        raise
    except ExplainedError as error:
        raise ConfigError(f"{source}: {error}") from None
    except OSError as error:
        raise ConfigError(f"{source}: {error.filename} cannot be accessed: {error.strerror}") from None
    except (ValueError, LookupError, OverflowError):
        raise ConfigError(f"{source} must be {kind.allowed}") from None


def read_table(cls: type[SettingsT], table: object, place: Place) -> SettingsT:
    """Returns the settings in a table whose keys have no variables or flags. Raises ConfigError."""
    if not isinstance(table, dict):
        raise ConfigError(f"{place} must be a table")
    found = Found(cls, place)
    found.read_table(table, place)
    return found.build(cls)


def load(
    cls: type[SettingsT], file: Path | None, environment: Mapping[str, str], flags: Mapping[str, object]
) -> SettingsT:
    """Reads and checks all settings. `flags` has texts, lists of texts and booleans, by key. Raises
    ConfigError."""
    found = Found(cls)
    if file is not None:
        table, place = read_file(file)
        found.read_table(table, replace(place, directory=file.parent) if cls.PATHS_START_AT_FILE else place)
    # Unknown names that begin with KVRAFT_ are no error: Kubernetes defines KVRAFT_PORT for a service called
    # kvraft, and the other processes have their own.
    ignored = cls.ignored_variables(environment, found.values.keys(), flags.keys())
    for key in (*declared(cls), *cls.REMOVED):
        if key not in ignored and (variable := environment_variable(key)) in environment:
            found.read(key, environment[variable], f"environment variable {variable}")
    for key, value in flags.items():
        found.read(key, value, flag(f"no_{key}" if value is False else key))
    return found.build(cls)
