"""Tables of metrics as Prometheus reads it."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from itertools import accumulate

from prometheus_client import GCCollector, ProcessCollector
from prometheus_client.exposition import choose_encoder
from prometheus_client.metrics_core import CounterMetricFamily, GaugeMetricFamily, HistogramMetricFamily
from prometheus_client.metrics_core import Metric as Family
from prometheus_client.registry import Collector, CollectorRegistry

from kvraft.metrics.histogram import Histogram
from kvraft.metrics.table import Kind, Metric, SeenT

_PROCESS = CollectorRegistry()
ProcessCollector(registry=_PROCESS)
GCCollector(registry=_PROCESS)


def read(metrics: Iterable[Metric[SeenT]], seen: SeenT) -> list[Family]:
    """Returns these metrics of what is seen; called in the loop in which it changes."""
    return [_family(metric, seen) for metric in metrics]


def encode(families: Iterable[Family], accept: str) -> tuple[bytes, str]:
    """Returns these metrics and the process' own, in a format that the header `Accept` names, and its media
    type."""
    return encode_only([*families, *of_process()], accept)


def of_process() -> Iterable[Family]:
    """Returns the standard metrics of this process."""
    return _PROCESS.collect()


def encode_only(families: Iterable[Family], accept: str) -> tuple[bytes, str]:
    """Like `encode`, without the metrics of this process."""
    encoder, content_type = choose_encoder(accept)
    return encoder(_Collected(families)), content_type


class _Collected(Collector):
    """Gives to an encoder what was read before."""

    def __init__(self, families: Iterable[Family]) -> None:
        self._families = families

    def collect(self) -> Iterator[Family]:
        yield from self._families


def _family(metric: Metric[SeenT], seen: SeenT) -> Family:
    found = metric.read(seen)
    values = {(): found} if isinstance(found, (int, float, Histogram)) else found
    if metric.kind is Kind.HISTOGRAM:
        histograms = HistogramMetricFamily(metric.name, metric.meaning, labels=metric.labels)
        for labels, value in values.items():
            assert isinstance(value, Histogram), metric.name
            counts = accumulate(value.counts)
            bounds = (*map(str, map(float, value.bounds)), "+Inf")
            histograms.add_metric(labels, [*zip(bounds, counts, strict=True)], value.total)
        return histograms
    is_counter = metric.kind is Kind.COUNTER
    family = (CounterMetricFamily if is_counter else GaugeMetricFamily)(
        metric.name, metric.meaning, labels=metric.labels
    )
    for labels, value in values.items():
        assert not isinstance(value, Histogram), metric.name
        family.add_metric(labels, value)
    return family
