"""Settings as a process reads them, but without its environment."""

from __future__ import annotations

from pathlib import Path

import click

from kvraft.config import reader
from kvraft.config.flags import given
from kvraft.config.reader import SettingsT
from kvraft.push.config import Config


def from_flags(cls: type[SettingsT], command: click.Command, *words: str) -> SettingsT:
    """Returns the settings that a command line selects."""
    flags = given(command.make_context("", list(words)).params)
    flags.pop("check", None)
    return reader.load(cls, flags.pop("file", None), {}, flags)


def push_config(file: Path, **variables: str) -> Config:
    return reader.load(Config, file, variables, {})
