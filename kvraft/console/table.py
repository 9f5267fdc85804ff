"""The tables of pages and of actions. Each is a function in `kvraft.console.pages`, whose name is that of its
template, or of its address under `/do/`."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass

from kvraft.client import Grant
from kvraft.console.page_request import Asked
from kvraft.console.plans import Plan

Read = Callable[[Asked], Awaitable[Mapping[str, object]]]
Make = Callable[[Asked], Awaitable[Plan]]


@dataclass(frozen=True, slots=True)
class Page:
    """Something to look at."""

    path: str
    title: str
    in_menu: bool
    read: Read
    """Asks the cluster for what the template shows. Raises KvraftError, HTTPException."""


@dataclass(frozen=True, slots=True)
class Action:
    """Something to do."""

    label: str
    """Of its button."""
    needs: Callable[..., Grant]
    """From its target to the right that it takes. Who lacks it sees no button; the cluster refuses them."""
    plan: Make


PAGES: list[Page] = []
"""In the order of the menu."""
ACTIONS: dict[str, Action] = {}


def page(path: str, title: str, *, in_menu: bool = True) -> Callable[[Read], Read]:
    """Adds a page."""

    def add(read: Read) -> Read:
        PAGES.append(Page(path, title, in_menu, read))
        return read

    return add


def action(label: str, needs: Callable[..., Grant]) -> Callable[[Make], Make]:
    """Adds an action."""

    def add(plan: Make) -> Make:
        ACTIONS[plan.__name__] = Action(label, needs, plan)
        return plan

    return add
