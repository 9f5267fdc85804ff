"""The measurement of one round."""

from __future__ import annotations

import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass

from bench.processes import cpu_seconds


class WrongResult(Exception):
    """A system has not done its work."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Sample:
    """The totals of one round. A CPU time is 0 if it was not measured."""

    operations: int
    seconds: float
    server_cpu_s: float
    client_cpu_s: float


Round = Callable[[], Sample]
"""Performs and verifies one round."""


class Meter:
    """Measures from its creation. `client_cpu_s` reads the client's CPU clock."""

    def __init__(self, pids: Sequence[int], client_cpu_s: Callable[[], float] = lambda: 0.0) -> None:
        self._pids = pids
        self._client_cpu_s = client_cpu_s
        self._servers_before_s = self._server_cpu_s()
        self._client_before_s = client_cpu_s()
        self._began_s = time.perf_counter()

    def _server_cpu_s(self) -> float:
        return sum(map(cpu_seconds, self._pids))

    @property
    def elapsed_s(self) -> float:
        return time.perf_counter() - self._began_s

    def sample(self, operations: int) -> Sample:
        return Sample(
            operations=operations,
            seconds=self.elapsed_s,
            client_cpu_s=self._client_cpu_s() - self._client_before_s,
            server_cpu_s=self._server_cpu_s() - self._servers_before_s,
        )


def expect(what: str, found: object, wanted: object) -> None:
    """Raises WrongResult."""
    if found != wanted:
        raise WrongResult(f"{what}: found {found!r}, expected {wanted!r}")
