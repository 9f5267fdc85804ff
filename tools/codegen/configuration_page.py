"""Writes docs/reference/configuration.md from the settings and flags of `kvraft`: `make docs`."""

from __future__ import annotations

import inspect
from collections.abc import Iterator

import click

from kvraft.commands.main import main
from kvraft.config.flags import TOPICS, default_of
from kvraft.config.settings import RELOADABLE, flag
from kvraft.config.values import KEYS
from tools.codegen import ROOT

PATH = ROOT / "docs" / "reference" / "configuration.md"

_HEAD = """\
# Configuration

Generated from the source by `make docs`.

## Node settings

Each setting of `kvraft serve` is a key in a TOML file (`node_id`), an environment variable (`KVRAFT_NODE_ID`)
and a flag (`--node-id`). Flags override variables, which override the file. `--config` or `KVRAFT_CONFIG`
names the file; unknown keys in it are rejected. In `KVRAFT_INITIAL_MEMBERS`, separate members with spaces.

Sizes take the units `KB`, `MB`, `GB`, `TB`, `KiB`, `MiB`, `GiB` and `TiB`, and durations `ms`, `s`, `m`, `h`,
`d` and `w`: `state_quota_bytes = "200GiB"`, `--backup-interval-ms 1d12h`. A plain number has the unit in the
setting's name. Units of time may be in upper case or spelled out, as in `24H` and `1h 30min`. A lone `M` is
refused as ambiguous.

SIGHUP reloads the settings marked *reloadable*; the others need a restart.
[Running a node](../operating/operations.md#configuration) has an example file and describes validation.
"""

_GUIDES = {
    "Cluster": "operating/membership.md",
    "Network": "operating/connections.md",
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
}


def page() -> str:
    """Returns the text of docs/reference/configuration.md."""
    sections = [*map(_topic, TOPICS), *map(_command, _COMMANDS), _push()]
    return _HEAD + "".join(f"{line}\n" for section in sections for line in section)


def _topic(topic: str) -> Iterator[str]:
    yield f"\n### {topic}\n"
    if topic in _GUIDES:
        yield f"{_see(_GUIDES[topic])}\n"
    yield "| Key and flag | Default | Description | Values |\n|---|---|---|---|"
    for key, text in TOPICS[topic].items():
        description = f"{text} *Reloadable.*" if key in RELOADABLE else text
        yield _row(f"`{key}`, `{flag(key)}`", _value(default_of(key)), description, KEYS[key].allowed)


def _command(name: str) -> Iterator[str]:
    command = main.commands[name]
    context = click.Context(command)
    yield f"\n## kvraft {name}\n"
    yield f"{command.get_short_help_str(limit=200)} {_see(_COMMANDS[name])}\n"
    yield "| Flag | Environment variable | Description |\n|---|---|---|"
    for option in command.params:
        if isinstance(option, click.Option) and (record := option.get_help_record(context)):
            yield _row(f"`{record[0]}`", _value(option.envvar), record[1])


def _push() -> Iterator[str]:
    """Its settings are only in a file, which the help describes."""
    text, *tables = inspect.cleandoc(main.commands["push"].help or "").split("\b\n")
    yield f"\n## kvraft push\n\n{text.strip()} {_see('guides/push.md')}\n"
    yield "<!-- not run: tests/unit/push/test_commands.py does -->"
    yield f"```toml\n{''.join(tables)}\n```"


def _see(path: str) -> str:
    return f"See [{path}](../{path})."


def _value(value: object) -> str:
    if value is None:
        return ""
    return f"`{str(value).lower() if isinstance(value, bool) else value}`"


def _row(*cells: str) -> str:
    return "| " + " | ".join(" ".join(cell.split()).replace("|", r"\|") for cell in cells) + " |"


if __name__ == "__main__":
    PATH.write_text(page())
