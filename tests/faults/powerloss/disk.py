"""A model of what a file system and its disk may retain after a power cut.

Sources: Pillai et al., "All File Systems Are Not Created Equal" (OSDI 2014; ALICE), whose abstract
persistence model defines which system calls may persist partially or out of order; POSIX.1-2017, fsync,
fdatasync and "synchronized I/O data integrity completion" (3.384); Linux, pwritev2(2), RWF_DSYNC.

1. *Pages.* A write changes 4096-byte pages in the cache. Each page persists independently: at any time after
   its write began, in any order, or never. The persisted page is a version that existed in the cache, so a
   later write to a page never persists without the earlier ones.
2. *Sectors.* A page write may be interrupted between 512-byte sectors, which persist in any order. Each
   sector is entirely old or entirely new.
3. *Sizes.* A file's size persists independently of its data. Bytes beyond the persisted size are absent, and
   unpersisted bytes within it are zero.
4. *Names.* Each creation, rename and removal of a directory entry is atomic. Changes to one directory persist
   in order. Changes to different directories persist either in order, as with the journal of ext4 or XFS, or
   independently; both are tried.
5. *fsync, fdatasync* of a file: on completion, the pages and size from all writes that ended before it began
   are durable. The file's name is not. That requires an fsync of the directory, which gives the same
   guarantee for its entries. (On ext4, any fsync commits the whole journal, but no code should rely on it.)
6. *O_DSYNC, RWF_DSYNC:* on completion, this write's pages and the size that it needs are durable. The file's
   other pages are not.
7. The effect of a system call may persist as soon as the call has begun.

Not modeled: disks that ignore flushes, bit rot, torn metadata (journals have checksums), and exposure of
other files' stale blocks (data=writeback).
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field

from tests.faults.powerloss.events import (
    ROOT,
    Ack,
    Event,
    Link,
    Name,
    Rename,
    Resize,
    Sync,
    Unlink,
    Write,
    WriteSync,
)

PAGE_BYTES = 4096
SECTOR_BYTES = 512
SECTORS = PAGE_BYTES // SECTOR_BYTES

Image = dict[str, bytes | None]
"""Contents by path; None for a directory."""


@dataclass(frozen=True, slots=True)
class Piece:
    """The part of a write that lies in one page."""

    moment: int
    ended: int
    offset: int
    """Within the page."""
    data: bytes


@dataclass(slots=True)
class File:
    """A file's durable contents and its unsynced changes."""

    content: bytearray = field(default_factory=bytearray)
    """The durable pages."""
    size: int = 0
    """The durable size."""
    pages: dict[int, list[Piece]] = field(default_factory=dict)
    """The unsynced changes of each page, in order."""
    sizes: list[tuple[int, int, int]] = field(default_factory=list)
    """(moment, ended, size) of each unsynced size change."""

    @property
    def latest_size(self) -> int:
        return self.sizes[-1][2] if self.sizes else self.size

    def write(self, write: Write) -> None:
        position, end = write.offset, write.offset + len(write.data)
        if end > self.latest_size:
            self.sizes.append((write.moment, write.ended, end))
        while position < end:
            number, offset = divmod(position, PAGE_BYTES)
            length = min(PAGE_BYTES - offset, end - position)
            start = position - write.offset
            piece = Piece(write.moment, write.ended, offset, write.data[start : start + length])
            self.pages.setdefault(number, []).append(piece)
            position += length

    def resize(self, resize: Resize) -> None:
        cut = self.latest_size - resize.size
        if cut > 0:
            zeros = bytes(cut)
            self.write(
                Write(
                    moment=resize.moment,
                    ended=resize.ended,
                    file=resize.file,
                    offset=resize.size,
                    data=zeros,
                )
            )
        if cut:
            self.sizes.append((resize.moment, resize.ended, resize.size))

    def sync(self, began: int) -> None:
        """Makes all changes durable that ended before `began`."""
        for number in list(self.pages):
            covered = _covered([piece.ended for piece in self.pages[number]], began)
            self._settle_page(number, covered)
        self._settle_size(_covered([ended for _, ended, _ in self.sizes], began))

    def sync_write(self, moment: int) -> None:
        """Makes the write that began at this moment durable."""
        for number, pieces in list(self.pages.items()):
            if any(piece.moment == moment for piece in pieces):
                self._settle_page(number, sum(piece.moment <= moment for piece in pieces))
        self._settle_size(sum(each[0] <= moment for each in self.sizes))

    def page(self, number: int, version: int) -> bytes:
        """The page after its first `version` unsynced changes."""
        start = number * PAGE_BYTES
        page = self.content[start : start + PAGE_BYTES]
        page.extend(bytes(PAGE_BYTES - len(page)))
        for piece in self.pages.get(number, ())[:version]:
            page[piece.offset : piece.offset + len(piece.data)] = piece.data
        return bytes(page)

    def _settle_page(self, number: int, count: int) -> None:
        start = number * PAGE_BYTES
        page = self.page(number, count)
        self.content.extend(bytes(max(0, start - len(self.content))))
        self.content[start : start + PAGE_BYTES] = page
        del self.pages[number][:count]
        if not self.pages[number]:
            del self.pages[number]

    def _settle_size(self, count: int) -> None:
        if count:
            self.size = self.sizes[count - 1][2]
            del self.sizes[:count]


@dataclass(slots=True)
class Directory:
    """A directory's durable entries and its unsynced changes."""

    names: dict[str, int] = field(default_factory=dict)
    changes: list[Name] = field(default_factory=list)

    def after(self, count: int) -> dict[str, int]:
        """The names after the first `count` changes."""
        names = dict(self.names)
        for change in self.changes[:count]:
            match change:
                case Link():
                    names[change.name] = change.inode
                case Unlink():
                    del names[change.name]
                case Rename():
                    names[change.new] = names.pop(change.old)
        return names


@dataclass(frozen=True, slots=True)
class TornPage:
    """A page that mixes the sectors of two versions."""

    old: int
    new: int
    new_sectors: int
    """Bit i is set if sector i has the new version."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Chosen:
    """Selects one possible image. Anything not listed has only its durable contents."""

    pages: Mapping[tuple[int, int], int | TornPage] = field(default_factory=dict)
    """The number of persisted changes, by file and page number."""
    sizes: Mapping[int, int] = field(default_factory=dict)
    """The number of persisted size changes, by file."""
    names: Mapping[int, int] = field(default_factory=dict)
    """The number of persisted entry changes, by directory."""


class Disk:
    """The set of images that a power cut could leave at one moment."""

    def __init__(self) -> None:
        self.files: defaultdict[int, File] = defaultdict(File)
        self.directories: defaultdict[int, Directory] = defaultdict(Directory, {ROOT: Directory()})
        self._durable_names_until = -1

    def apply(self, event: Event) -> None:
        """Advances the model by one event."""
        match event:
            case Write():
                self.files[event.file].write(event)
            case Resize():
                self.files[event.file].resize(event)
            case Link():
                self.directories[event.directory].changes.append(event)
                if event.is_directory:
                    self.directories[event.inode] = Directory()
            case Unlink() | Rename():
                self.directories[event.directory].changes.append(event)
            case WriteSync():
                self.files[event.file].sync_write(event.written)
            case Sync() if event.inode in self.directories:
                self._sync_directory(self.directories[event.inode], event.began)
            case Sync():
                self.files[event.inode].sync(event.began)
            case Ack():
                pass

    def reachable(self) -> tuple[set[int], set[int]]:
        """Returns the files and directories that have a name in at least one possible image."""
        files: set[int] = set()
        directories: set[int] = set()
        waiting = {ROOT}
        while waiting:
            number = waiting.pop()
            directories.add(number)
            directory = self.directories[number]
            linked = {change.inode for change in directory.changes if isinstance(change, Link)}
            for inode in linked | set(directory.names.values()):
                if inode not in self.directories:
                    files.add(inode)
                elif inode not in directories:
                    waiting.add(inode)
        return files, directories

    def names_in_order(self, directories: Iterable[int]) -> list[Mapping[int, int]]:
        """Returns every choice of names that keeps the order across directories, the minimal one first."""
        changes = sorted(
            (change.moment, number) for number in directories for change in self.directories[number].changes
        )
        counts = dict.fromkeys((number for _, number in changes), 0)
        choices: list[Mapping[int, int]] = []
        for moment, number in changes:
            if moment > self._durable_names_until:
                choices.append(dict(counts))
            counts[number] += 1
        return [*choices, counts]

    def image(self, chosen: Chosen) -> Image:
        """Builds the selected image."""
        image: Image = {}
        waiting = [("", ROOT)]
        while waiting:
            prefix, number = waiting.pop()
            for name, inode in self.directories[number].after(chosen.names.get(number, 0)).items():
                path = prefix + name
                if inode in self.directories:
                    image[path] = None
                    waiting.append((f"{path}/", inode))
                else:
                    image[path] = self._contents(inode, chosen)
        return image

    def _contents(self, inode: int, chosen: Chosen) -> bytes:
        file = self.files[inode]
        count = chosen.sizes.get(inode, 0)
        size = file.sizes[count - 1][2] if count else file.size
        contents = file.content[:size]
        contents.extend(bytes(size - len(contents)))
        for number in file.pages:
            version = chosen.pages.get((inode, number), 0)
            start = number * PAGE_BYTES
            if version and start < size:
                page = (
                    _torn(file, number, version)
                    if isinstance(version, TornPage)
                    else file.page(number, version)
                )
                contents[start : start + PAGE_BYTES] = page[: size - start]
        return bytes(contents)

    def _sync_directory(self, directory: Directory, began: int) -> None:
        count = _covered([change.ended for change in directory.changes], began)
        if count:
            directory.names = directory.after(count)
            self._durable_names_until = max(self._durable_names_until, directory.changes[count - 1].moment)
            del directory.changes[:count]


def _covered(ends: list[int], began: int) -> int:
    """Returns the number of leading calls that had ended when a sync began."""
    return next((count for count, ended in enumerate(ends) if ended > began), len(ends))


def _torn(file: File, number: int, torn: TornPage) -> bytes:
    old, new = file.page(number, torn.old), file.page(number, torn.new)
    return b"".join(
        (new if torn.new_sectors >> sector & 1 else old)[sector * SECTOR_BYTES : (sector + 1) * SECTOR_BYTES]
        for sector in range(SECTORS)
    )
