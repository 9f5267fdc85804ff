"""Iteration over paginated lists."""

from __future__ import annotations

from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable
from dataclasses import dataclass
from typing import Generic, Protocol, TypeVar

PAGE_SIZE = 1_000
"""As many as a page may hold."""


class Page(Protocol):
    """One page of a list."""

    @property
    def next_page_token(self) -> str: ...


ItemT = TypeVar("ItemT")
PageT = TypeVar("PageT", bound=Page)


def whole_list(
    read: Callable[..., Awaitable[PageT]], items_of: Callable[[PageT], tuple[ItemT, ...]]
) -> Listing[ItemT]:
    """Returns the items of all pages. `read` takes `page_size` and `page_token`."""

    async def read_page(token: str) -> tuple[tuple[ItemT, ...], str]:
        page = await read(page_size=PAGE_SIZE, page_token=token)
        return items_of(page), page.next_page_token

    return Listing(read_page)


@dataclass(frozen=True, slots=True)
class Listing(Generic[ItemT]):
    """Iterates over a paginated list: `async for member in client.groups.all_members(...)`.

    Pages are fetched on demand and reflect writes made since the previous page. An item that exists
    throughout is returned exactly once. Raises KvraftError.
    """

    read_page: Callable[[str], Awaitable[tuple[tuple[ItemT, ...], str]]]
    """Takes a page token (empty for the first page) and returns the items and the next token."""

    async def __aiter__(self) -> AsyncIterator[ItemT]:
        async for page in self.pages():
            for item in page:
                yield item

    async def pages(self) -> AsyncGenerator[tuple[ItemT, ...], None]:
        """Yields the items in non-empty pages, as received."""
        token = ""
        while True:
            page, token = await self.read_page(token)
            if page:
                yield page
            if not token:
                return
