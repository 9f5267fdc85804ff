"""The metrics of a worker. docs/reference/metrics.md follows this table (`make docs`)."""

from __future__ import annotations

from collections import Counter, defaultdict
from operator import attrgetter

from kvraft.metrics.histogram import REQUEST_SECONDS, Histogram
from kvraft.metrics.table import Kind, Metric
from kvraft.tls import expiry


class Meters:
    """The counts of one worker. Labels never come from a device."""

    def __init__(self) -> None:
        self.notifications: Counter[tuple[str, ...]] = Counter()
        self.seconds: defaultdict[tuple[str, ...], Histogram] = defaultdict(
            lambda: Histogram(REQUEST_SECONDS)
        )
        self.is_ready = False
        self.links: expiry.Links = {}


METRICS: tuple[Metric[Meters], ...] = (
    Metric(
        Kind.COUNTER,
        "kvraft_push_notifications_total",
        "Attempts by [result](../guides/push.md#results). `provider` is empty if it is not configured.",
        lambda meters: meters.notifications,
        ("provider", "result"),
    ),
    Metric(
        Kind.HISTOGRAM,
        "kvraft_push_send_seconds",
        "Duration of an attempt.",
        lambda meters: meters.seconds,
        ("provider",),
    ),
    Metric(
        Kind.GAUGE,
        "kvraft_push_worker_ready",
        "1 if the worker can lease entries.",
        lambda meters: int(meters.is_ready),
    ),
    *expiry.metrics("kvraft_push", attrgetter("links")),
)
