"""The declaration of a metric: its name, its help text, and how each scrape reads it."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass
from enum import Enum
from typing import Generic, TypeVar

from kvraft.metrics.histogram import Histogram

SeenT = TypeVar("SeenT")
"""The sample from which the metrics are read."""


class Kind(Enum):
    """How the values of a metric are to be understood."""

    GAUGE = "gauge"
    COUNTER = "counter"
    HISTOGRAM = "histogram"


Value = float | Histogram
Labelled = Mapping[tuple[str, ...], Value]
"""Values by the values of their labels."""


@dataclass(frozen=True, slots=True)
class Metric(Generic[SeenT]):
    """A row."""

    kind: Kind
    name: str
    meaning: str
    read: Callable[[SeenT], Value | Labelled]
    labels: tuple[str, ...] = ()
