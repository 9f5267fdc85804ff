"""Settings as a process reads them, but without its environment."""

from __future__ import annotations

import tomllib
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


def push_config(file: Path) -> Config:
    """Returns the settings in a file, which may omit the endpoints."""
    has_endpoints = "endpoints" in tomllib.loads(file.read_text())
    return reader.load(Config, file, {} if has_endpoints else {"KVRAFT_ENDPOINTS": "127.0.0.1:1"}, {})
