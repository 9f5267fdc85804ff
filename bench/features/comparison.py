"""Measures the two clients of a row in alternating rounds."""

from __future__ import annotations

import signal
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from statistics import median

from bench.features.rows import Client, Row
from bench.features.samples import Round, Sample
from bench.features.servers import Pool, Site


@dataclass(frozen=True, slots=True)
class Comparison:
    """The rounds of a row, in pairs."""

    row: Row
    ours: Sequence[Sample]
    peer: Sequence[Sample]

    def ratio(self, total: Callable[[Sample], float]) -> float | None:
        """Returns the median ratio of kvraft's cost per operation to the peer's, if both were measured."""
        if not all(map(total, (*self.ours, *self.peer))):
            return None
        return median(
            (total(ours) / ours.operations) / (total(peer) / peer.operations)
            for ours, peer in zip(self.ours, self.peer, strict=True)
        )

    @property
    def elapsed_ratio(self) -> float:
        return self.ratio(lambda sample: sample.seconds) or 0.0


@dataclass(frozen=True, slots=True)
class Failure:
    row: Row
    reason: str


class RowTimeout(BaseException):
    """It is no `Exception`, so that no client retries after it."""


def compare(row: Row, pool: Pool, *, rounds: int, timeout_s: int) -> Comparison | Failure:
    """Measures a row after one round that warms up. The clients take turns at beginning a round."""
    ours: list[Sample] = []
    peer: list[Sample] = []
    current = row.ours
    try:
        with ExitStack() as stack, _time_limit(timeout_s):
            turns: list[tuple[Client, Round, list[Sample]]] = []
            for current, samples in ((row.ours, ours), (row.peer, peer)):
                site = pool.site(current.server) if current.server else Site()
                turns.append((current, stack.enter_context(current.driver(site, row.load)), samples))
            for _ in range(1 + rounds):
                for client, perform, samples in turns:
                    current = client
                    samples.append(perform())
                turns.reverse()
    except (Exception, RowTimeout) as error:  # noqa: BLE001 - each client has its own, and other rows go on
        return Failure(row, f"{current.name}: {type(error).__name__}: {error}")
    return Comparison(row, ours[1:], peer[1:])


@contextmanager
def _time_limit(seconds: int) -> Iterator[None]:
    """Raises RowTimeout in the block, for example if an event never arrives."""

    def expire(*_: object) -> None:
        raise RowTimeout(f"no result within {seconds} s")

    previous = signal.signal(signal.SIGALRM, expire)
    signal.alarm(seconds)
    try:
        yield
    finally:
        signal.alarm(0)
        signal.signal(signal.SIGALRM, previous)
