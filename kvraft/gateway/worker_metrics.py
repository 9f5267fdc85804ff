"""`--metrics-address` of a gateway with workers. The parent asks each worker on a private loopback port."""

from __future__ import annotations

import asyncio
import socket
from collections.abc import Iterable, Mapping
from contextlib import closing, suppress

from prometheus_client.metrics_core import Metric as Family
from prometheus_client.parser import text_string_to_metric_families

from kvraft.gateway import metrics

HOST = "127.0.0.1"
_TIMEOUT_S = 3.0
"""A worker that is slower is left out."""


async def serve(listening: socket.socket, ports: Mapping[int, int], until: asyncio.Event) -> None:
    """Serves until the event is set. `ports` has the current port of each worker."""

    async def query_workers(path: str) -> dict[int, str]:
        asked = dict(ports)
        bodies = await asyncio.gather(*(_get(port, path) for port in asked.values()))
        return {index: body for index, body in zip(asked, bodies, strict=True) if body is not None}

    async def is_ready() -> bool:
        return bool(await query_workers("/readyz"))

    async def read() -> Iterable[Family]:
        merged: dict[str, Family] = {}
        for index, text in (await query_workers("/metrics")).items():
            for family in text_string_to_metric_families(text):
                whole = merged.setdefault(family.name, Family(family.name, family.documentation, family.type))
                for sample in family.samples:
                    whole.add_sample(sample.name, {**sample.labels, "worker": str(index)}, sample.value)
        return merged.values()

    await metrics.serve_probes(listening, is_ready, read, until)


async def _get(port: int, path: str) -> str | None:
    """Returns the body of a successful response."""
    with suppress(OSError):  # includes TimeoutError
        async with asyncio.timeout(_TIMEOUT_S):
            reader, writer = await asyncio.open_connection(HOST, port)
            with closing(writer):
                writer.write(f"GET {path} HTTP/1.0\r\n\r\n".encode())
                head, _, body = (await reader.read()).decode().partition("\r\n\r\n")
        if head.startswith("HTTP/1.1 200"):
            return body
    return None
