"""Creates the parts of a client on first use. Most programs need few of them, and importing all would slow
down every kvctl command."""

from __future__ import annotations

from collections.abc import Callable
from typing import Generic, TypeVar, overload

OwnerT = TypeVar("OwnerT")
MadeT = TypeVar("MadeT")


class lazily(Generic[OwnerT, MadeT]):  # noqa: N801 - a decorator, like `property`
    """An attribute that is created on first access. If threads race, all get the same value.
    `functools.cached_property` no longer guarantees that, and a lock could stay locked after Ctrl-C."""

    def __init__(self, make: Callable[[OwnerT], MadeT]) -> None:
        self._make = make
        self.__doc__ = make.__doc__

    @overload
    def __get__(self, owner: None, kind: type[OwnerT]) -> property: ...
    @overload
    def __get__(self, owner: OwnerT, kind: type[OwnerT]) -> MadeT: ...
    def __get__(self, owner: OwnerT | None, kind: type[OwnerT]) -> MadeT | property:
        # Once it is made, it is found in the instance before it is looked for here.
        if owner is None:
            return property(self._make)  # `create_autospec` then allows any use of the attribute
        made: MadeT = owner.__dict__.setdefault(self._make.__name__, self._make(owner))
        return made
