"""No key, flag or variable of the last release stops a process, even if its setting has been removed."""

from __future__ import annotations

import json
import re
from pathlib import Path

import click
import pytest
from click.testing import CliRunner

from kvraft.commands.main import main
from kvraft.config.reader import environment_variable
from kvraft.tls.private_keys import new_key, pem_of
from tests.compat import surface
from tests.compat.breaks import is_listed
from tests.support.settings import push_config

NODE = ("--node-id=1", "--cluster-name=test", "--initial-member=1=127.0.0.1:7001,127.0.0.1:7002")
PROVIDER = '[providers.webpush]\nkey_file = "vapid.pem"\nsubject = "mailto:ops@example.org"\n'


def released(pattern: str) -> list[re.Match[str]]:
    """Returns the facts of the last release that match a pattern, apart from the deliberate breaks."""
    facts = [each for each in sorted(surface.released()) if not is_listed("surface", f"removed: {each}")]
    found = [match for each in facts if (match := re.fullmatch(pattern, each))]
    assert found
    return found


def recommended(component: str) -> dict[str, object]:
    """Returns the values that 0.9.0 tells its users to set. Nearly all of these settings are gone."""
    (fact,) = (each for each in surface.released() if each.startswith("defaults 0.9 {"))
    values = json.loads(fact.removeprefix("defaults 0.9 "))[component]
    values.pop("backup_archive_interval_ms", None)  # it needs a directory and a key
    values.pop("streams_max", None)  # a key of the policy
    return values | {"defaults": "0.9"}


def write_toml(file: Path, values: dict[str, object], tables: str = "") -> Path:
    file.write_text("".join(f"{key} = {json.dumps(value)}\n" for key, value in values.items()) + tables)
    return file


def command_at(path: str) -> click.Command:
    program, *names = path.split()
    command = {"kvraft": surface.kvraft_command, "kvctl": surface.kvctl_command}[program]
    for name in names:
        command = command.get_command(click.Context(command), name)
    return command


def test_every_flag_is_parsed() -> None:
    refused = []
    for fact in released(r"command (\w+(?: (?!requires)[a-z][a-z-]*)*) (--?[\w-]+)( VALUE)?"):
        command, words = command_at(fact[1]), [fact[2], *["1", "2", "3"] * bool(fact[3])]
        try:
            command.make_parser(click.Context(command)).parse_args(words)
        except click.UsageError as error:
            refused.append(f"{fact[0]}: {error}")
    assert refused == []


@pytest.mark.parametrize(
    ("kind", "command"), [("config", ("config", "check")), ("gateway-config", ("gateway", "--check"))]
)
def test_every_key_is_known(kind: str, command: tuple[str, ...], tmp_path: Path) -> None:
    def is_unknown(key: str) -> bool:
        file = write_toml(tmp_path / "settings.toml", {key: "not a valid value"})
        return bool(
            re.search(
                "unknown (key|setting)", CliRunner().invoke(main, [*command, f"--config={file}"]).output
            )
        )

    assert is_unknown("never_a_key")
    assert [fact[1] for fact in released(rf"{kind} (\w+)") if is_unknown(fact[1])] == []


def test_every_variable_is_read() -> None:
    assert {fact[0] for fact in released(r"variable \w+")} - surface.facts() == set()


@pytest.mark.parametrize("source", ["file", "variables", "flags"])
def test_a_node_accepts_the_recommended_settings(source: str, tmp_path: Path) -> None:
    values, words, variables = recommended("node"), [*NODE, f"--data-dir={tmp_path}"], {}
    if source == "file":
        words.append(f"--config={write_toml(tmp_path / 'kvraft.toml', values)}")
    elif source == "variables":
        variables = {environment_variable(key): str(value).lower() for key, value in values.items()}
    else:
        words += as_flags(values)
    result = CliRunner().invoke(main, ["config", "check", *words], env=variables)
    assert result.exit_code == 0, result.output


@pytest.mark.parametrize("source", ["file", "flags"])
def test_a_gateway_accepts_the_recommended_settings(source: str, tmp_path: Path) -> None:
    values = recommended("gateway")
    words = as_flags(values) if source == "flags" else [f"--config={write_toml(tmp_path / 'a.toml', values)}"]
    result = CliRunner().invoke(main, ["gateway", "--check", "--endpoints=127.0.0.1:7001", *words])
    assert result.exit_code == 0, result.output


def test_a_push_worker_accepts_the_recommended_settings(tmp_path: Path) -> None:
    (tmp_path / "vapid.pem").write_bytes(pem_of(new_key()))
    assert push_config(write_toml(tmp_path / "push.toml", recommended("push"), PROVIDER)).providers


def as_flags(values: dict[str, object]) -> list[str]:
    flags = {f"--{key.replace('_', '-')}": value for key, value in values.items()}
    return [flag if value is True else f"{flag}={value}" for flag, value in flags.items()]
