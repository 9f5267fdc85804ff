"""Tokens of pages: opaque to clients, understood by every node.

A token holds what the next page begins after, the revision that the page was read at, and a hash of the query
it belongs to.
"""

from __future__ import annotations

import base64
import binascii
import struct
from typing import NamedTuple

import xxhash

from kvraft.api.errors import RequestError
from kvraft.rpc.core.rules import invalid

# token version, revision, hash of the query; then what the next page begins after
_TOKEN = struct.Struct(">BQQ")
_VERSION = 1


class PageStart(NamedTuple):
    """Where a page begins."""

    after: bytes
    """What the page before ended with; empty: this is the first."""
    revision: int
    """Of the page before; 0: this is the first."""


def encode(query: bytes, revision: int, last: bytes) -> str:
    """Returns the token of the page of `query` that begins after `last`; this one was read at `revision`."""
    token = _TOKEN.pack(_VERSION, revision, xxhash.xxh3_64_intdigest(query)) + last
    return base64.urlsafe_b64encode(token).decode()


def decode(query: bytes, page_token: str) -> PageStart:
    """Reads a token. `query`: what must be the same from page to page. Raises RequestError."""
    if not page_token:
        return PageStart(b"", 0)
    try:
        token = base64.b64decode(page_token, altchars=b"-_", validate=True)
        version, revision, fingerprint = _TOKEN.unpack_from(token)
    except (binascii.Error, ValueError, struct.error):
        raise unknown_token() from None
    if version != _VERSION or len(token) == _TOKEN.size:
        raise unknown_token()
    if fingerprint != xxhash.xxh3_64_intdigest(query):
        raise invalid("page_token", "belongs to another query; only page_size may change between pages")
    return PageStart(token[_TOKEN.size :], revision)


def unknown_token() -> RequestError:
    """Returns the refusal of a token that no node gave."""
    return invalid("page_token", "is invalid; pass `next_page_token` unchanged, or omit it")
