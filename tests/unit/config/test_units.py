"""Durations and sizes are spelled alike in files, variables and all flags of kvraft and kvctl."""

from __future__ import annotations

import re
from collections.abc import Iterator
from pathlib import Path

import click
import pytest
from click.testing import CliRunner

from kvctl.root import kvctl
from kvraft.commands.main import main
from kvraft.config.flags import SettingOption
from kvraft.config.reader import Place, parse_value
from kvraft.config.values import Kind

UNITS_MS = {"milliseconds": 1, "seconds": 1_000, "days": 86_400_000}
DURATIONS_MS = {
    "20ms": 20,
    "5s": 5_000,
    "60s": 60_000,
    "1m 30s": 90_000,
    "2H": 7_200_000,
    "2 days": 172_800_000,
}
SIZES = {"0.25KiB": 256, "4kB": 4_000, "64MiB": 64 << 20}
TIME_WORDS = r"timeout|ttl|delay|duration|interval|wait|pause|patience|period|lifetime|seconds|days|\bage\b"


def parameters(command: click.Command, path: str) -> Iterator[tuple[str, click.Parameter]]:
    yield from ((f"{path} {each.opts[-1]}", each) for each in command.params)
    if isinstance(command, click.Group):
        context = click.Context(command)
        for name in command.list_commands(context):
            yield from parameters(command.get_command(context, name), f"{path} {name}")


def kind_of(parameter: click.Parameter) -> click.ParamType:
    return parameter.setting.kind if isinstance(parameter, SettingOption) else parameter.type


@pytest.fixture(scope="module")
def flags() -> dict[str, click.Parameter]:
    found = [*parameters(main, "kvraft"), *parameters(kvctl, "kvctl")]
    with_value = {name: each for name, each in found if not getattr(each, "is_flag", False)}
    return {name: each for name, each in with_value.items() if not isinstance(each.type, click.Choice)}


def accepted(kind: Kind, amounts: dict[str, int]) -> Iterator[tuple[str, int]]:
    """Yields the texts that are in the range of a kind."""
    for text, amount in amounts.items():
        try:
            kind.parse(text)
        except ValueError:
            continue
        yield text, amount


def test_every_flag_that_suggests_a_time_takes_a_duration(flags: dict[str, click.Parameter]) -> None:
    def suggests_time(each: click.Parameter) -> bool:
        return any(re.search(f"_m?s(_max)?$|{TIME_WORDS}", str(text)) for text in (each.name, *each.opts))

    assert [
        name for name, each in flags.items() if suggests_time(each) and kind_of(each).name != "DURATION"
    ] == []
    assert [name for name, each in flags.items() if isinstance(each.type, click.types.FloatParamType)] == []


def test_every_flag_that_suggests_bytes_takes_a_size(flags: dict[str, click.Parameter]) -> None:
    sizes = [name for name in flags if re.search(r"bytes|(?<!page)-size|--offset|--length|memory", name)]
    assert [name for name in sizes if kind_of(flags[name]).name != "SIZE"] == []


def test_every_duration_has_the_same_value_in_every_spelling(flags: dict[str, click.Parameter]) -> None:
    kinds = {name: kind for name, each in flags.items() if (kind := kind_of(each)).name == "DURATION"}
    assert {"kvctl --timeout", "kvctl lease grant ttl_s", "kvraft apply --timeout"} < kinds.keys()
    for name, kind in kinds.items():
        unit_ms = UNITS_MS[re.search(r"default unit: (\w+)", kind.allowed)[1]]
        spellings = dict(accepted(kind, DURATIONS_MS))
        assert spellings, name
        for text, milliseconds in spellings.items():
            value = kind.convert(text, None, None)
            assert value * unit_ms == pytest.approx(milliseconds), name
            assert kind.convert(str(value), None, None) == value, name
            for in_file in (text, value, str(value)):
                assert parse_value(kind, in_file, Place(Path("file"))) == value, name


def test_every_size_has_the_same_value_in_every_spelling(flags: dict[str, click.Parameter]) -> None:
    kinds = {name: kind for name, each in flags.items() if (kind := kind_of(each)).name == "SIZE"}
    for name, kind in kinds.items():
        spellings = dict(accepted(kind, SIZES))
        assert spellings, name
        for text, size_bytes in spellings.items():
            assert kind.convert(text, None, None) == size_bytes, name
            assert parse_value(kind, size_bytes, Place(Path("file"))) == size_bytes, name


@pytest.mark.parametrize("timeout", ["60s", "1m", "60", ".5", "5e1"])
def test_the_timeout_of_kvctl_takes_units_and_plain_seconds(timeout: str) -> None:
    assert CliRunner().invoke(kvctl, ["--timeout", timeout, "completion", "bash"]).exit_code == 0
