"""The registries of pages and actions. Each is a function in `kvraft.console.pages`. A page's function has
the name of its template, and an action's has the name of its URL under `/do/`."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import dataclass

from kvraft.client import Grant
from kvraft.console.page_request import PageRequest, Parameters
from kvraft.console.plans import Plan

PageReader = Callable[[PageRequest], Awaitable[Mapping[str, object]]]
Planner = Callable[[PageRequest], Awaitable[Plan]]
Audience = Callable[[PageRequest], bool]
Needs = Callable[[Parameters], Sequence[Grant]]


@dataclass(frozen=True, slots=True)
class Page:
    """A read-only page."""

    path: str
    title: str
    in_menu: bool
    is_for: Audience
    """Returns whether a login can use the page."""
    read: PageReader
    """Reads the template's variables from the cluster. Raises KvraftError, HTTPException."""


@dataclass(frozen=True, slots=True)
class Action:
    """A change that the user previews and confirms."""

    label: str
    """The text of its button."""
    needs: Needs
    """Returns the permissions for a target."""
    fields: Mapping[str, str]
    """The labels of the form's fields that the plan reads, by name. An edit leads to a new preview."""
    inputs: Mapping[str, str]
    """The same for the fields that are read only when the plan is applied."""
    plan: Planner


PAGES: list[Page] = []
"""In the order of the menu."""
ACTIONS: dict[str, Action] = {}


def page(
    path: str, title: str, is_for: Audience = lambda _: True, *, in_menu: bool = True
) -> Callable[[PageReader], PageReader]:
    """Returns a decorator that registers a page."""

    def add(read: PageReader) -> PageReader:
        PAGES.append(Page(path, title, in_menu, is_for, read))
        return read

    return add


def holders_of(*grants: str) -> Audience:
    """Returns the audience that has any of these permissions."""
    return lambda request: any(request.is_allowed(Grant.parse(grant)) for grant in grants)


def action(
    label: str, needs: Needs, fields: Mapping[str, str] | None = None, inputs: Mapping[str, str] | None = None
) -> Callable[[Planner], Planner]:
    """Returns a decorator that registers an action."""

    def add(plan: Planner) -> Planner:
        ACTIONS[plan.__name__] = Action(label, needs, fields or {}, inputs or {}, plan)
        return plan

    return add
