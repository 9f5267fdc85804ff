"""Exceptions that survive `pickle` and `copy`, for use with process pools."""

from __future__ import annotations

from typing import Any, TypeVar

ErrorT = TypeVar("ErrorT", bound=BaseException)


class Copyable(Exception):
    """An exception that can be pickled although its constructor takes more than the message."""

    def __reduce__(self) -> tuple[Any, ...]:
        return _made_again, (type(self), self.args, self.__dict__)


def _made_again(kind: type[ErrorT], args: tuple[Any, ...], state: dict[str, Any]) -> ErrorT:
    error = kind.__new__(kind, *args)
    error.__dict__.update(state)
    return error
