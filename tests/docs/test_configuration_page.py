"""The configuration reference and the help that it is generated from."""

from __future__ import annotations

import pytest
from click.testing import CliRunner

from kvraft.commands.main import main
from kvraft.config.flags import SettingOption
from kvraft.config.reader import flag
from kvraft.config.settings import KEYS, TOPICS
from tools.codegen import configuration_page


def test_configuration_page_is_current() -> None:
    assert configuration_page.PATH.read_text() == configuration_page.page(), "run `make docs`"


def test_every_setting_has_a_description() -> None:
    for name in ("serve", "gateway", "etcd", "console", "push"):
        assert all(each.description for each in main.commands[name].params if isinstance(each, SettingOption))


def test_serve_help_lists_each_flag_under_its_topic() -> None:
    text = CliRunner().invoke(main, ["serve", "--help"]).output
    listed = []
    for first, topic in TOPICS.items():
        lines = text.split(f"\n{topic}:\n")[1].split("\n\n")[0].splitlines()
        flags = [line.split()[0] for line in lines if line.startswith("  --")]
        assert flags[0] == flag(first)
        listed += flags
    assert listed == list(map(flag, KEYS))


@pytest.mark.parametrize("group", [[], ["certs"], ["config"]])
def test_no_command_summary_is_truncated(group: list[str]) -> None:
    text = CliRunner().invoke(main, [*group, "--help"], terminal_width=78).output
    assert "..." not in text.split("Commands:")[1]
