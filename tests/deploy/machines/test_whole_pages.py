"""Runs last, and fails if the pages have a command that no other test has run, and that has no reason."""

from __future__ import annotations

from tests.deploy.machines.manual import PAGES, commands, followed
from tests.deploy.machines.omitted import is_only_named, reason


def test_every_command_was_run_or_has_a_reason() -> None:
    run = followed()
    every = [each for page in PAGES for each in commands(page) if not is_only_named(each, run)]
    remaining = [each for each in every if each not in run]
    print(f"\n=== {len(every) - len(remaining)} of the pages' {len(every)} commands have run. The others:")
    for text in dict.fromkeys(map(reason, remaining)):
        lines = (f"{each.page.name}:{each.line}" for each in remaining if reason(each) == text)
        print(f"{text}: {', '.join(lines)}")
    assert [str(each) for each in remaining if not reason(each)] == []
