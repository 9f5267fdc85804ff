"""A row compares one load through two clients. A work declares the rows for several sizes and interfaces."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager
from dataclasses import dataclass
from fnmatch import fnmatchcase
from itertools import product

from bench.features.samples import Round
from bench.features.servers import Server, Site
from bench.load import PAYLOAD_BYTES

_CALLERS_MAX = 200
"""More callers get a longer round, in which each still makes several calls."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Load:
    """What both clients of a row do."""

    work: str
    size: int
    """The number of keys, watchers, messages or bytes, depending on the work."""
    callers: int
    value_bytes: int
    seconds: float
    """A round starts operations for this time, and at least one."""


Driver = Callable[[Site, Load], AbstractContextManager[Round]]
"""Connects, and writes the input of a load."""


@dataclass(frozen=True, slots=True)
class Client:
    """An interface of kvraft, or a client of a peer."""

    name: str
    server: Server | None
    """None if the driver starts its own."""
    driver: Driver


@dataclass(frozen=True, slots=True, kw_only=True)
class Row:
    feature: str
    title: str
    load: Load
    ours: Client
    peer: Client

    @property
    def name(self) -> str:
        return f"{self.feature}/{self.title}/{self.ours.name}/{self.peer.name}"

    def matches(self, pattern: str) -> bool:
        """Whether a shell pattern matches a part of the name, in any case."""
        return fnmatchcase(self.name.lower(), f"*{pattern.lower()}*")


@dataclass(frozen=True, slots=True)
class Work:
    """The rows for every combination of a size, a number of callers and an interface."""

    key: str
    """Its name in the drivers."""
    title: str
    """`{}` stands for the size."""
    peers: Mapping[Client, Client]
    """The peer of each interface."""
    sizes: Sequence[int] = (1,)
    callers: Sequence[int] = (1,)
    size_max: int | None = None
    """A limit of either system, at which scaling stops."""
    value_bytes: int = PAYLOAD_BYTES

    def rows(self, feature: str, scale: float, seconds: float) -> Iterator[Row]:
        for size, callers, (ours, peer) in product(self._scaled(scale), self.callers, self.peers.items()):
            title = self.title.format(f"{size:,}")
            if tuple(self.callers) != (1,):
                title += ", 1 caller" if callers == 1 else f", {callers:,} callers"
            round_s = seconds * max(1, callers / _CALLERS_MAX)
            load = Load(
                work=self.key, size=size, callers=callers, value_bytes=self.value_bytes, seconds=round_s
            )
            yield Row(feature=feature, title=title, load=load, ours=ours, peer=peer)

    def _scaled(self, scale: float) -> list[int]:
        if "{}" not in self.title:
            return list(self.sizes)
        sizes = {max(1, round(size * scale)) for size in self.sizes}
        return sorted({min(size, self.size_max or size) for size in sizes})
