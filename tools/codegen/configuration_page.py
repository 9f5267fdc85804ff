"""Writes docs/reference/configuration.md from the settings and flags of `kvraft`: `make docs`."""

from __future__ import annotations

import inspect
from collections.abc import Iterator

import click

from kvraft.commands.main import main
from kvraft.config.flags import SettingOption
from kvraft.config.settings import RELOADABLE, TOPICS
from tools.codegen import ROOT

PATH = ROOT / "docs" / "reference" / "configuration.md"

_HEAD = """\
# Configuration

Generated from the source by `make docs`.

## Sources and values

These rules apply to `kvraft serve`, `gateway`, `etcd`, `console` and `push`.

Each setting is a key in the TOML file of `--config` (`log_level`), an environment variable
(`KVRAFT_LOG_LEVEL`) and a flag (`--log-level`). Flags override variables, which override the file. Keys and
keywords may be in any letter case. A variable separates the values of a repeatable flag with spaces.

An unknown or repeated key, a wrong type or an invalid value stops the process with exit code 2. The error
names the file and line, the variable or the flag. It omits the value, which could be a secret.

| Value | Examples | Notes |
|---|---|---|
| Duration | `500ms`, `30s`, `1d12h`, `2w`, `24H`, `1h 30min` | A lone `M` is refused as ambiguous |
| Size | `500MB`, `64MiB`, `1.5TiB` | A plain number is bytes |
| Boolean | `true`, `false` | Variables also take `yes`, `no`, `on`, `off`, `1` and `0` |

All other flags of `kvraft` and `kvctl` spell durations and sizes in the same way. There, a plain duration is
seconds, or days for `--days` and `--token-days`.

A process that connects to a cluster shares kvctl's variables. It uses `KVRAFT_CA_FILE`, `KVRAFT_CERT_FILE`,
`KVRAFT_KEY_FILE` and `KVRAFT_TOKEN_FILE` only if its endpoints come from `KVRAFT_ENDPOINTS`, and only as
defaults: a key or flag for one TLS file replaces all three variables. A push worker whose file has
`endpoints` ignores kvctl's variables. Only a node reads `KVRAFT_INSECURE` and `KVRAFT_TLS_*`.

## Node settings

`KVRAFT_CONFIG` can name the file of `kvraft serve`. SIGHUP reloads the settings marked *reloadable*; the
others need a restart.
[Running a node](../operating/operations.md#configuration) has an example file and describes validation.
"""

_SETTINGS_HEAD = "| Key and flag | Default | Description | Values |\n|---|---|---|---|"
_GUIDES = {
    "Cluster": "operating/membership.md",
    "Network": "operating/overload.md",
    "Security": "operating/tls.md",
    "Storage": "operating/disk-space.md",
    "Watch history": "guides/watch.md",
    "Backups": "operating/backups.md",
    "Media": "operating/media-store.md",
    "Monitoring": "operating/observability.md",
}
_COMMANDS = {
    "init": "operating/deploying.md",
    "apply": "operating/deploying.md",
    "gateway": "operating/gateway.md",
    "etcd": "clients/etcd.md",
    "console": "operating/console.md",
    "dev": "operating/local-cluster.md",
    "push": "guides/push.md",
}


def page() -> str:
    """Returns the text of docs/reference/configuration.md."""
    sections = [_topics(), *map(_command, _COMMANDS), _push_file()]
    return _HEAD + "".join(f"{line}\n" for section in sections for line in section)


def _topics() -> Iterator[str]:
    for option in main.commands["serve"].params:
        if not isinstance(option, SettingOption):
            continue
        if topic := TOPICS.get(str(option.name)):
            yield f"\n### {topic}\n"
            if topic in _GUIDES:
                yield f"{_see(_GUIDES[topic])}\n"
            yield _SETTINGS_HEAD
        yield _setting(option, is_reloadable=option.name in RELOADABLE)


def _setting(option: SettingOption, *, is_reloadable: bool = False) -> str:
    description = f"{option.description} *Reloadable.*" if is_reloadable else option.description
    default = f"`{option.shown_default}`" if option.shown_default else ""
    return _row(f"`{option.name}`, `{option.opts[0]}`", default, description, option.setting.kind.allowed)


def _command(name: str) -> Iterator[str]:
    command = main.commands[name]
    context = click.Context(command)
    yield f"\n## kvraft {name}\n"
    yield f"{command.get_short_help_str(limit=200)} {_see(_COMMANDS[name])}\n"
    yield "| Flag | Description |\n|---|---|"
    for option in command.params:
        if type(option) is click.Option and (record := option.get_help_record(context)):
            yield _row(f"`{record[0]}`", record[1])
    if settings := [each for each in command.params if isinstance(each, SettingOption)]:
        yield f"\n{_SETTINGS_HEAD}"
        yield from map(_setting, settings)


def _push_file() -> Iterator[str]:
    """Yields the example in the help, because the providers are only in the file."""
    _, *tables = inspect.cleandoc(main.commands["push"].help or "").split("\b\n")
    yield "\nThe file also has a table for each provider. Its relative paths start at its directory.\n"
    yield "<!-- not run: tests/unit/push/test_commands.py does -->"
    yield f"```toml\n{''.join(tables)}\n```"


def _see(path: str) -> str:
    return f"See [{path}](../{path})."


def _row(*cells: str) -> str:
    return "| " + " | ".join(" ".join(cell.split()).replace("|", r"\|") for cell in cells) + " |"


if __name__ == "__main__":
    PATH.write_text(page())
