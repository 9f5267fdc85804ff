"""Pages of lists: how much is in one, and where the next one begins."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from typing import Protocol, TypeVar

from kvraft.api.limits import USER_ID_BYTES_MAX
from kvraft.rpc.core import page_tokens
from kvraft.rpc.core.page_tokens import unknown_token
from kvraft.rpc.core.rules import check_page_size

PAGE_BYTES_MAX = 3 << 20
"""Of one page, but that one row always fits; within what gRPC carries."""
PAGE_SIZE_DEFAULT = 50

RowT = TypeVar("RowT")


class PageRequest(Protocol):
    """A request for a page of a list."""

    page_size: int
    page_token: str


class Page:
    """The page that a request asks for."""

    __slots__ = ("_query", "after", "revision", "size")

    def __init__(self, request: PageRequest, *query: str, size_default: int = PAGE_SIZE_DEFAULT) -> None:
        """`query`: which list, and what else must be the same from page to page. Raises RequestError."""
        self._query = "\0".join(query).encode()
        self.size = check_page_size(request.page_size, size_default)
        self.after, self.revision = page_tokens.decode(self._query, request.page_token)

    @property
    def after_id(self) -> str:
        """The id after which the page of a list of ids begins. Raises RequestError."""
        return last_id(self.after)

    def take(
        self,
        rows: Iterator[RowT],
        revision: int,
        *,
        size_of: Callable[[RowT], int],
        last_of: Callable[[RowT], str | bytes],
    ) -> tuple[list[RowT], str]:
        """Returns the rows of the page of a state at `revision`, and the token of the next one, or "".
        `last_of`: what is remembered of the last row, behind which the next page begins."""
        page, more = take(rows, self.size, size_of)
        return page, self.token(revision, last_of(page[-1])) if more else ""

    def token(self, revision: int, last: str | bytes) -> str:
        """Returns the token of the next page, where this one was read at `revision` and ends with `last`."""
        return page_tokens.encode(self._query, revision, last.encode() if isinstance(last, str) else last)


def take(rows: Iterator[RowT], page_size: int, size_of: Callable[[RowT], int]) -> tuple[list[RowT], bool]:
    """Returns the rows of a page, and whether there are more. `size_of` a row in bytes."""
    page: list[RowT] = []
    size_bytes = 0
    for row in rows:
        size_bytes += size_of(row)
        if len(page) == page_size or (page and size_bytes > PAGE_BYTES_MAX):
            return page, True
        page.append(row)
    return page, False


def last_id(part_of_token: bytes) -> str:
    """Returns the id after which a page begins; no longer than one, since it becomes part of a key. Raises
    RequestError."""
    if len(part_of_token) > USER_ID_BYTES_MAX:
        raise unknown_token()
    try:
        return part_of_token.decode()
    except UnicodeDecodeError:
        raise unknown_token() from None
