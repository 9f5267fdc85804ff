"""The registries of pages and actions. Each is a function in `kvraft.console.pages`. A page's function has
the name of its template, and an action's has the name of its URL under `/do/`."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass

from kvraft.client import Grant
from kvraft.console.page_request import PageRequest
from kvraft.console.plans import Plan

PageReader = Callable[[PageRequest], Awaitable[Mapping[str, object]]]
Planner = Callable[[PageRequest], Awaitable[Plan]]


@dataclass(frozen=True, slots=True)
class Page:
    """A read-only page."""

    path: str
    title: str
    in_menu: bool
    read: PageReader
    """Reads the template's variables from the cluster. Raises KvraftError, HTTPException."""


@dataclass(frozen=True, slots=True)
class Action:
    """A change that the user previews and confirms."""

    label: str
    """The text of its button."""
    needs: Callable[..., Grant]
    """Returns the permission for a target. It only hides the button; the cluster enforces access."""
    plan: Planner


PAGES: list[Page] = []
"""In the order of the menu."""
ACTIONS: dict[str, Action] = {}


def page(path: str, title: str, *, in_menu: bool = True) -> Callable[[PageReader], PageReader]:
    """Returns a decorator that registers a page."""

    def add(read: PageReader) -> PageReader:
        PAGES.append(Page(path, title, in_menu, read))
        return read

    return add


def action(label: str, needs: Callable[..., Grant]) -> Callable[[Planner], Planner]:
    """Returns a decorator that registers an action."""

    def add(plan: Planner) -> Planner:
        ACTIONS[plan.__name__] = Action(label, needs, plan)
        return plan

    return add
