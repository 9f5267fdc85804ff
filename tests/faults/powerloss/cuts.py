"""Selects the disk images to try at one moment: the one with no unsynced change, the one with all of them,
every combination if there are few or else a seeded sample, and some with one torn page.
"""

from __future__ import annotations

import random
from collections.abc import Iterator
from dataclasses import dataclass
from itertools import product
from math import prod

from tests.faults.powerloss.disk import SECTORS, Chosen, Disk, TornPage

_LIKELIHOODS = (0.0, 0.1, 0.5, 0.9, 1.0)


@dataclass(frozen=True, slots=True, kw_only=True)
class Effort:
    """How many images to try at each moment."""

    exhaustive: int
    """Up to this many images, not counting torn pages, all are tried. 64 covers 6 independent changes."""
    random: int
    """The size of the random sample if there are more."""
    torn: int
    """The number of additional images with one torn page each."""


QUICK = Effort(exhaustive=8, random=2, torn=1)
THOROUGH = Effort(exhaustive=64, random=40, torn=16)


@dataclass(frozen=True, slots=True)
class Cut:
    """One possible image, and its kind of loss."""

    kind: str
    chosen: Chosen


class Cuts:
    """The possible images at one moment."""

    def __init__(self, disk: Disk, rng: random.Random) -> None:
        files, directories = disk.reachable()
        self._rng = rng
        self._pages: dict[int, dict[int, int]] = {
            inode: {number: len(pieces) for number, pieces in disk.files[inode].pages.items()}
            for inode in sorted(files)
            if disk.files[inode].pages
        }
        """The number of unsynced changes, by file and page."""
        self._sizes = {
            inode: len(disk.files[inode].sizes) for inode in sorted(files) if disk.files[inode].sizes
        }
        self._names = {
            number: len(disk.directories[number].changes)
            for number in sorted(directories)
            if disk.directories[number].changes
        }
        self._names_in_order = disk.names_in_order(sorted(directories))
        self._page_counts = {
            (inode, number): count for inode, pages in self._pages.items() for number, count in pages.items()
        }

    @property
    def possible(self) -> int:
        """The number of possible images, not counting torn pages."""
        return prod(count + 1 for count in self._counts())

    def chosen(self, effort: Effort) -> Iterator[Cut]:
        """Yields the cuts to try."""
        yield Cut("nothing unsynced", Chosen(names=self._names_in_order[0]))
        if self.possible > 1:
            yield Cut(
                "everything unsynced",
                Chosen(pages=self._page_counts, sizes=self._sizes, names=self._names),
            )
            if self.possible <= effort.exhaustive:
                yield from map(self._described, self._all_choices())
            else:
                for _ in range(effort.random):
                    yield self._described(self._random())
        if self._pages:
            for _ in range(effort.torn):
                yield self._torn()

    def _counts(self) -> list[int]:
        return [*self._page_counts.values(), *self._sizes.values(), *self._names.values()]

    def _all_choices(self) -> Iterator[Chosen]:
        for versions in product(*(range(count + 1) for count in self._counts())):
            rest = iter(versions)
            yield Chosen(
                pages={key: next(rest) for key in self._page_counts},
                sizes={key: next(rest) for key in self._sizes},
                names={key: next(rest) for key in self._names},
            )

    def _random(self) -> Chosen:
        rng = self._rng
        pages: dict[tuple[int, int], int | TornPage] = {}
        for inode, counts in self._pages.items():
            # A nearly empty or nearly complete file is more likely to be misread than a uniformly random one.
            likelihood = rng.choice(_LIKELIHOODS)
            for number, count in counts.items():
                pages[inode, number] = rng.randint(1, count) if rng.random() < likelihood else 0
        return Chosen(
            pages=pages,
            sizes={inode: rng.randint(0, count) for inode, count in self._sizes.items()},
            names=rng.choice(self._names_in_order)
            if rng.random() < 0.5
            else {number: rng.randint(0, count) for number, count in self._names.items()},
        )

    def _torn(self) -> Cut:
        rng = self._rng
        chosen = self._random()
        inode = rng.choice(list(self._pages))
        number = rng.choice(list(self._pages[inode]))
        old, new = sorted(rng.sample(range(self._pages[inode][number] + 1), 2))
        scattered = rng.randint(1, (1 << SECTORS) - 2)
        # The most likely tear is a transfer that stopped partway.
        first = (1 << rng.randint(1, SECTORS - 1)) - 1
        torn = TornPage(old, new, rng.choice((scattered, first)))
        sizes = dict(chosen.sizes)
        if inode in self._sizes and rng.random() < 0.8:
            sizes[inode] = self._sizes[inode]
        return Cut(
            "torn page",
            Chosen(pages={**chosen.pages, (inode, number): torn}, sizes=sizes, names=chosen.names),
        )

    def _described(self, chosen: Chosen) -> Cut:
        """Labels a cut with the kinds of change that are missing."""
        missing = []
        if any(chosen.pages[key] != count for key, count in self._page_counts.items()):
            missing.append("page")
        if any(chosen.sizes[key] != count for key, count in self._sizes.items()):
            missing.append("size")
        if any(chosen.names.get(key, 0) != count for key, count in self._names.items()):
            missing.append("name")
        return Cut(f"missing {', '.join(missing)}" if missing else "everything unsynced", chosen)
