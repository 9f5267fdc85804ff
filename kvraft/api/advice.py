"""Compares a configuration with the recommended settings, and words the result."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Literal

from kvraft.api.recommended import LATEST, Component, Setting, settings

State = Literal["set", "missing", "disabled"]
"""A setting is disabled if the user has turned it off explicitly."""

HINT = f'`defaults = "{LATEST}"` selects the recommended values; see docs/reference/recommended-settings.md'
DEFAULTS_HELP = (
    f"Use the recommended settings of this release, such as {LATEST}, unless they are set explicitly (see "
    "docs/reference/recommended-settings.md)."
)


def states(component: Component, given: Mapping[str, object]) -> dict[str, State]:
    """Returns the state of each recommended key. `given` omits what nobody has set, or has None for it. Any
    value that turns a setting on satisfies its recommendation."""
    return {
        each.key: "set" if (value := given.get(each.key)) else "missing" if value is None else "disabled"
        for each in settings(component)
    }


def has_policy(reported: Mapping[str, str], key: str) -> bool:
    """Returns whether a node has a policy that 0.8.0 applied without a setting, given the states in its
    status. A node of 0.8.0 reports only other keys, and an earlier one reports none."""
    return bool(reported) and reported.get(key, "set") == "set"


def describe(setting: Setting, state: str) -> str:
    """Returns the message for a setting that is not set."""
    if state == "disabled" and setting.value == "auto":
        return f"{setting.key} has a fixed value instead of auto"
    if state == "disabled":
        return f"{setting.key} is disabled explicitly"
    return f"{setting.key} is not set. {setting.reason} {setting.remedy}"


def lines(component: Component, found: Mapping[str, State], release: str | None) -> Iterator[str]:
    """Yields what the check of a configuration prints. `release` is its `defaults`."""
    lacking = [each for each in settings(component) if found[each.key] != "set"]
    for each in lacking:
        yield f"recommended: {describe(each, found[each.key])}"
    if release != LATEST and any(each.value is not None and found[each.key] == "missing" for each in lacking):
        yield f"recommended: {HINT}"
