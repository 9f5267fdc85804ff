"""Declares states and their cases.

    @State.of(gate_scale=0.3)
    async def full_queues(cell): ...                        # builds the state through the API

    full_queues.call("PurgeQueue", DESTROYS, user_id="ann")  # a case of one call
    full_queues.listing("ListQueues")                        # a case that reads all pages

    @full_queues.case("PullMessages")
    async def pull_all(cell): ...                            # any other case

The cases of a state run in the order of their declaration. Each must also work without the earlier ones.
"""

from __future__ import annotations

import enum
import importlib
import pkgutil
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass, field
from fnmatch import fnmatch
from typing import Any

from bench.limits import cases
from bench.limits.cell import Cell, RefusedError

Action = Callable[[Cell], Awaitable[object]]
_TOO_LARGE = ("TOO_MUCH_WORK", "RANGE_TOO_LARGE")


class Trait(enum.Flag):
    """What a runner must know about a case."""

    NONE = 0
    DESTROYS = enum.auto()
    """The next case needs a new copy of the state."""
    MAY_EXCEED = enum.auto()
    """The work limit of a command may refuse it."""
    PAGES = enum.auto()
    """It reads the whole state in pages, so its work must be proportional to the scale."""
    PAST_LIMIT = enum.auto()
    """Its request is invalid, and must be refused quickly."""


DESTROYS, MAY_EXCEED, PAGES, PAST_LIMIT = Trait.DESTROYS, Trait.MAY_EXCEED, Trait.PAGES, Trait.PAST_LIMIT


@dataclass(frozen=True, slots=True)
class Case:
    """The calls that are measured together."""

    name: str
    method: str
    action: Action
    traits: Trait

    async def run(self, cell: Cell) -> None:
        """Makes the calls. Raises RefusedError, or AssertionError if they do not test what they should."""
        cell.called.clear()
        try:
            await self.action(cell)
        except RefusedError as refusal:
            is_too_large = MAY_EXCEED in self.traits and refusal.reason in _TOO_LARGE
            if not is_too_large and not (PAST_LIMIT in self.traits and refusal.is_invalid):
                raise
        else:
            assert PAST_LIMIT not in self.traits, f"{self.name} was accepted"
        assert self.method in cell.called, f"{self.name} does not call {self.method}"


@dataclass(slots=True)
class State:
    """The data that some cases share."""

    name: str
    build: Action
    gate_scale: float
    """The fraction of the full size that the landing gate builds."""
    cases: list[Case] = field(default_factory=list)

    @classmethod
    def of(cls, gate_scale: float = 1) -> Callable[[Any], State]:
        """Declares the state that a function builds, under that function's name."""

        def declare(build: Any) -> State:
            _STATES.append(state := cls(build.__name__.replace("_", "-"), build, gate_scale))
            return state

        return declare

    def add(self, name: str, method: str, action: Action, traits: Trait = Trait.NONE) -> None:
        """Declares a case."""
        case = Case(f"{self.name}/{name}", method, action, traits)
        assert all(case.name != each.name for each in self.cases), case.name
        self.cases.append(case)

    def case(self, method: str, traits: Trait = Trait.NONE) -> Callable[[Any], None]:
        """Declares a function as a case of a method."""
        return lambda action: self.add(
            f"{method}-{action.__name__.replace('_', '-')}", method, action, traits
        )

    def call(self, method: str, traits: Trait = Trait.NONE, /, **request: Any) -> None:
        """Declares a case of one call."""
        self.add(method, method, lambda cell: cell.call(method, **request), traits)

    def listing(self, method: str, /, **request: Any) -> None:
        """Declares two cases: the largest page, and all pages of the default size."""
        self.call(method, page_size=1_000, **request)
        self.add(f"{method}-pages", method, lambda cell: cell.pages(method, **request), PAGES)


_STATES: list[State] = []


def states(patterns: Sequence[str] = ()) -> list[State]:
    """Returns the states with the cases whose names match a shell pattern; without patterns, all."""
    for module in pkgutil.iter_modules(cases.__path__, f"{cases.__name__}."):
        importlib.import_module(module.name)
    selected = (
        State(
            each.name, each.build, each.gate_scale, [case for case in each.cases if _matches(case, patterns)]
        )
        for each in _STATES
    )
    return sorted((each for each in selected if each.cases), key=lambda each: each.name)


def _matches(case: Case, patterns: Sequence[str]) -> bool:
    return not patterns or any(fnmatch(case.name, each) for each in patterns)
