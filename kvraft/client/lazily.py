"""What a client is made of is imported with its first use: most programs need a part of it, and to import
all of it takes longer than a command line may take."""

from __future__ import annotations

from collections.abc import Callable
from typing import Generic, TypeVar, overload

OwnerT = TypeVar("OwnerT")
MadeT = TypeVar("MadeT")


class lazily(Generic[OwnerT, MadeT]):  # noqa: N801 - a decorator, like `property`
    """An attribute that is made when it is first asked for. Of what threads make that ask at the same time
    one is kept, for all of them. (`functools.cached_property` promises that no more, and a lock would stay
    locked where Ctrl-C comes between two steps.)"""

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
