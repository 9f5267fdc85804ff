"""The changes to a node's data directory and its acknowledgements, in a single order.

A moment is a position in the trace. An effect is placed where its system call began, because it may be on
disk from then on. A sync is placed where its call ended, because what it covers is durable from then on. An
acknowledgement is placed where its sending began. Files are identified by inode number, which survives
renames.
"""

from __future__ import annotations

from dataclasses import dataclass

ROOT = 0
"""The parent of the data directory. It is durable, and initially empty."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Write:
    """A write to a file."""

    moment: int
    ended: int
    file: int
    offset: int
    data: bytes


@dataclass(frozen=True, slots=True, kw_only=True)
class Resize:
    """ftruncate, fallocate, O_TRUNC."""

    moment: int
    ended: int
    file: int
    size: int


@dataclass(frozen=True, slots=True, kw_only=True)
class Link:
    """A directory entry for a new file or directory."""

    moment: int
    ended: int
    directory: int
    name: str
    inode: int
    is_directory: bool


@dataclass(frozen=True, slots=True, kw_only=True)
class Unlink:
    """The removal of a directory entry: unlink, rmdir."""

    moment: int
    ended: int
    directory: int
    name: str


@dataclass(frozen=True, slots=True, kw_only=True)
class Rename:
    """An atomic rename within one directory, which replaces any existing target."""

    moment: int
    ended: int
    directory: int
    old: str
    new: str


@dataclass(frozen=True, slots=True, kw_only=True)
class Sync:
    """fsync or fdatasync of a file or directory. It covers the changes that ended before it began."""

    moment: int
    began: int
    inode: int


@dataclass(frozen=True, slots=True, kw_only=True)
class WriteSync:
    """The end of a `Write` with O_DSYNC or RWF_DSYNC, which makes only that write durable."""

    moment: int
    written: int
    """The moment of the `Write`."""
    file: int


@dataclass(frozen=True, slots=True, kw_only=True)
class Ack:
    """Any node's acknowledgement of a write to a client."""

    moment: int
    revision: int
    term: int
    leader: int


Name = Link | Unlink | Rename
Effect = Write | Resize | Name
Event = Effect | Sync | WriteSync | Ack
