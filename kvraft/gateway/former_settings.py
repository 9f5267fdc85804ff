"""The gateway's settings that 0.9.0 documents and that have been removed. None of them stops a gateway."""

from __future__ import annotations

import os
from collections.abc import Iterator
from typing import Any

import click

from kvraft.api import removed
from kvraft.gateway import config_file
from kvraft.process import ignored_flags

_REMOVED_VARIABLE = "KVRAFT_REQUIRE_LEADER"


def accept(command: ignored_flags.CommandT) -> ignored_flags.CommandT:
    """Adds the hidden flags, which are also keys of the configuration file."""
    hidden: dict[str, Any] = {"hidden": True, "expose_value": False, "callback": _record}
    command = click.option("--defaults", envvar="KVRAFT_DEFAULTS", **hidden)(command)
    command = click.option("--hook-fail-open", is_flag=True, **hidden)(command)
    return ignored_flags.accept(removed.GATEWAY)(command)


def implied_flags() -> dict[str, bool]:
    """Returns the flags that the former settings turn on. `defaults` keeps a closed gateway closed."""
    source = click.get_current_context().get_parameter_source("require_auth")
    implied = {}
    if _is_given("defaults") and source is click.core.ParameterSource.DEFAULT:
        implied["require_auth"] = True
    if _is_given("hook_fail_open"):
        implied["hook_fail_open_on_outage"] = True
    return implied


def notices() -> Iterator[str]:
    """Yields a message for each former setting in use."""
    yield from map(removed.notice, config_file.ignored_keys() + ignored_flags.given())
    if os.environ.get(_REMOVED_VARIABLE):
        yield removed.notice(_REMOVED_VARIABLE)
    if _is_given("defaults"):
        yield removed.defaults_notice("defaults")
    if _is_given("hook_fail_open"):
        yield "--hook-fail-open is read as --hook-fail-open-on-outage; use that instead"


def _record(context: click.Context, option: click.Parameter, value: object) -> None:
    context.meta[f"{__name__}.{option.name}"] = bool(value)


def _is_given(name: str) -> bool:
    return bool(click.get_current_context().meta.get(f"{__name__}.{name}"))
