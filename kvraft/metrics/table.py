"""What a row of a table of metrics is: what it is called and means, and how it is read at each scrape."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass
from enum import Enum
from typing import Generic, TypeVar

from kvraft.metrics.histogram import Histogram

SeenT = TypeVar("SeenT")
"""What the metrics are of, at one moment."""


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
