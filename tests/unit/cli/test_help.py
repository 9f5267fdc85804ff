"""The help is complete, and the reference generated from it is current."""

from __future__ import annotations

import click
from click.testing import CliRunner

from kvctl.root import kvctl
from tools.codegen import kvctl_json_page, kvctl_page
from tools.codegen.command_tree import commands, groups, named


def test_no_summary_is_truncated_in_an_80_column_terminal() -> None:
    # click leaves a margin of two columns.
    listings = {
        path: CliRunner().invoke(kvctl, [*path, "--help"], terminal_width=78).stdout for path, _ in groups()
    }
    truncated = []
    for path, command in [*commands(), *groups()]:
        assert command.help, named(path)
        summary = command.help.split("\n\n")[0]
        if path and not command.hidden and f"  {summary}\n" not in listings[path[:-1]]:
            truncated.append(named(path))
    assert truncated == []


def test_every_option_has_help() -> None:
    missing = [
        f"{named(path)} {option.opts[0]}"
        for path, command in [*commands(), *groups()]
        for option in command.params
        if isinstance(option, click.Option) and not option.hidden and not option.help
    ]
    assert missing == []


def test_the_command_reference_is_current() -> None:
    assert kvctl_page.PATH.read_text() == kvctl_page.page(), "run `make docs`"
    assert kvctl_json_page.PATH.read_text() == kvctl_json_page.page(), "run `make docs`"


def test_the_commands_are_grouped_by_topic() -> None:
    sections = {
        title: [line.split()[0] for line in lines]
        for title, *lines in map(str.splitlines, CliRunner().invoke(kvctl, ["--help"]).stdout.split("\n\n"))
    }
    assert "Commands:" not in sections
    assert sections["Keys and values:"][:2] == ["put", "get"]
    assert {"auth", "token"} <= set(sections["Security:"])
