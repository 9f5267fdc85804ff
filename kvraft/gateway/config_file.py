"""`kvraft gateway --config`: a TOML file with a key for each flag."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import click

from kvraft.api import removed, text_files
from kvraft.process.usage import EXISTING_FILE

_LOADED = "gateway.config"
"""The key of the file's path and contents in the context's `meta`."""


def _read(path: Path) -> dict[str, Any]:
    try:
        return text_files.parse_toml(text_files.read_settings(path))
    except OSError as error:
        raise ValueError(f"{path}: {error.strerror}") from None
    except ValueError as error:
        raise ValueError(f"{path}: {error}") from None


def check_unchanged(context: click.Context) -> None:
    """Raises ValueError if the file has become invalid, or has other settings than at the start."""
    if _LOADED not in context.meta:
        return
    path, before = context.meta[_LOADED]
    now = _read(path)
    keys = (before | now).keys() - set(removed.GATEWAY)
    if changed := sorted(key for key in keys if before.get(key) != now.get(key)):
        raise ValueError(f"{path}: {', '.join(changed)} changed, which needs a restart")


def ignored_keys() -> list[str]:
    """Returns the file's removed keys, each with the file's path."""
    path, table = click.get_current_context().meta.get(_LOADED, ("", {}))
    return [f"{path}: {key}" for key in table if key in removed.GATEWAY]


def _load(context: click.Context, own: click.Parameter, path: Path | None) -> None:
    """Makes the file's values the defaults of the flags, so that flags and variables override them."""
    if path is None:
        return
    try:
        table = _read(path)
    except ValueError as error:
        raise click.BadParameter(str(error)) from None
    context.meta[_LOADED] = path, table
    options = {
        each.opts[0].removeprefix("--").replace("-", "_"): each
        for each in context.command.params
        if each is not own and each.name != "check"
    }
    context.default_map = {}
    for key, value in table.items():
        if key in removed.GATEWAY:
            continue
        if (option := options.get(key)) is None:
            valid = ", ".join(name for name, each in options.items() if each.expose_value)
            raise click.BadParameter(f"{path}: unknown key {key!r}; valid keys are {valid}")
        values = value if isinstance(value, list) and (option.multiple or key == "endpoints") else [value]
        if not all(isinstance(each, (str, int, float)) for each in values):
            raise click.BadParameter(f"{path}: {key} cannot be {value!r}")
        texts = [str(each) for each in values]
        is_switch = isinstance(option.type, click.types.BoolParamType)
        if is_switch and not texts[0].strip():  # click would read it as false
            raise click.BadParameter(f"{path}: {key} is {value!r}; it must be true or false")
        context.default_map[str(option.name)] = texts if option.multiple else ",".join(texts)


config_option = click.option(
    "--config",
    type=EXISTING_FILE,
    is_eager=True,
    expose_value=False,
    callback=_load,
    help='TOML file with a key for each flag, such as allow_origin = ["https://app.example.org"]. Flags and '
    "environment variables override it.",
)
