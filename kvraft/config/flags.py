"""The command-line flags of a class of settings: `--config`, and one for each key."""

from __future__ import annotations

import ast
import inspect
import os
from collections.abc import Callable, Mapping
from dataclasses import MISSING
from functools import cache
from itertools import pairwise
from pathlib import Path
from typing import Any, TypeVar

import click

from kvraft.api import removed
from kvraft.config import reader
from kvraft.config.reader import BaseSettings, Keys, SettingsT, declared, flag
from kvraft.config.values import BOOLEAN, ConfigError, Kind
from kvraft.process.usage import UserPath, refuse

CommandT = TypeVar("CommandT", bound=Callable[..., Any])


@cache
def _docstrings(cls: type) -> dict[str, str]:
    """Returns the docstrings of a class's fields by name. Python keeps them only in the source."""
    found = {}
    for each in reversed(cls.__mro__[:-1]):
        for statements in pairwise(ast.parse(inspect.getsource(each)).body[0].body):  # type: ignore[attr-defined]
            match statements:
                case ast.AnnAssign(target=ast.Name(id=name)), ast.Expr(value=ast.Constant(value=str(text))):
                    found[name] = " ".join(text.split())
    return found


class SettingOption(click.Option):
    """The flag of a key. It leaves the value as text, for `kvraft.config.reader`."""

    def __init__(self, names: list[str], *, owner: type, setting: reader.Setting, **attributes: Any) -> None:
        super().__init__(names, **attributes)
        self._owner, self.setting = owner, setting

    @property
    def description(self) -> str:
        """The setting's help."""
        return _docstrings(self._owner)[self.setting.field.name]

    @property
    def shown_default(self) -> str:
        """The setting's default, or an empty string if it has none."""
        default = self.setting.default
        if isinstance(default, bool):
            return str(default).lower()
        return "" if default in (MISSING, None, "", (), {}) else str(default)

    def get_help_record(self, ctx: click.Context) -> tuple[str, str] | None:
        """Returns the flag and its help, which is read only when it is shown."""
        has_default = self.shown_default and not self.is_flag
        self.help = f"{self.description} [default: {self.shown_default}]" if has_default else self.description
        return super().get_help_record(ctx)


def _option(key: str, kind: Kind, **attributes: Any) -> Callable[[CommandT], CommandT]:
    if kind is BOOLEAN:
        return click.option(f"{flag(key)}/{flag(f'no_{key}')}", key, default=None, **attributes)
    return click.option(flag(key), key, metavar=kind.name, multiple=kind.is_repeatable, **attributes)


def setting_flags(
    cls: type[BaseSettings], keys: Keys | None = None, *, file_variable: str | None = None
) -> Callable[[CommandT], CommandT]:
    """Returns a decorator that adds `--config` and the flags of `keys`, by default of all keys."""

    def decorate(command: CommandT) -> CommandT:
        for key in cls.REMOVED:
            command = _option(key, Kind("") if key == removed.DEFAULTS else BOOLEAN, hidden=True)(command)
        for key, each in reversed(list(declared(cls).items())):
            if keys is None or key in keys:
                command = _option(key, each.kind, cls=SettingOption, owner=cls, setting=each)(command)
        return click.option(
            "--config",
            "file",
            type=UserPath(path_type=Path),
            metavar="FILE",
            envvar=file_variable,
            show_envvar=file_variable is not None,
            help="TOML file of settings. KVRAFT_* variables override it, and flags override both.",
        )(command)

    return decorate


def given(flags: Mapping[str, Any]) -> dict[str, Any]:
    """Returns the flags that are on the command line."""
    return {name: value for name, value in flags.items() if value not in (None, ())}


def read_flags(cls: type[SettingsT], flags: Mapping[str, Any]) -> SettingsT:
    """Returns this process's settings, given the values of `setting_flags`. Raises ConfigError."""
    keys = {*declared(cls), *cls.REMOVED}
    of_keys = {key: value for key, value in given(flags).items() if key in keys}
    return reader.load(cls, flags.get("file"), os.environ, of_keys)


def read_flags_or_refuse(cls: type[SettingsT], flags: Mapping[str, Any]) -> SettingsT:
    """Like `read_flags`, but exits if a setting is invalid."""
    try:
        return read_flags(cls, flags)
    except ConfigError as error:
        refuse(str(error))
