"""What the libraries and the disk cost by themselves."""

from __future__ import annotations

import os
import sys
import time
from collections.abc import AsyncIterator, Callable, Iterator, Sequence
from pathlib import Path

import grpc.aio
import lmdb

from bench.cost import echo
from bench.cost.measuring import CHANNEL, VALUE, Cost, Process, measure
from bench.processes import running
from kvraft.local.ports import free_ports
from kvraft.v1 import kv_pb2

ROWS = 200_000


async def of_grpc(directory: Path, seconds: float) -> AsyncIterator[Cost]:
    """Yields the costs of a server that does nothing."""
    (port,) = free_ports(1)
    with running([[sys.executable, "-m", echo.__name__, str(port)]], [port], directory) as (pid,):
        server = {"server": [Process(pid)]}
        async with grpc.aio.insecure_channel(f"127.0.0.1:{port}", options=CHANNEL) as channel:
            call: grpc.aio.UnaryUnaryMultiCallable[bytes, bytes] = channel.unary_unary(echo.PATH)
            for callers in (1, 64):
                yield await measure(
                    f"bare gRPC call, {callers}", lambda _: call(VALUE), callers, seconds, server
                )
            stream: grpc.aio.StreamStreamCall[bytes, bytes] = channel.stream_stream(echo.STREAM_PATH)()

            async def exchange(_: int) -> None:
                await stream.write(VALUE)
                await stream.read()

            yield await measure("bare gRPC stream, 1", exchange, 1, seconds, server)


def of_storage(directory: Path) -> Iterator[Cost]:
    """Yields the costs of the disk, of LMDB and of protobuf."""
    with (directory / "synced").open("wb", buffering=0) as file:

        def sync(value: bytes) -> None:
            os.pwrite(file.fileno(), value, 0)
            os.fdatasync(file.fileno())

        yield _cost("bare write and fsync", sync, [VALUE] * 1_000)
    keys = [os.urandom(24) for _ in range(ROWS)]
    with lmdb.open(str(directory / "lmdb"), map_size=1 << 30) as environment:
        with environment.begin(write=True) as writing:
            yield _cost("bare LMDB put", lambda key: writing.put(key, VALUE), sorted(keys))
        with environment.begin() as reading:
            yield _cost("bare LMDB get", reading.get, keys)
            yield _cost("bare LMDB get of nothing", reading.get, [key[::-1] for key in keys])

    def round_trip(key: bytes) -> bytes:
        return kv_pb2.PutRequest.FromString(kv_pb2.PutRequest(key=key, value=VALUE).SerializeToString()).value

    yield _cost("bare protobuf, made and read", round_trip, keys)


def _cost(work: str, operation: Callable[[bytes], object], arguments: Sequence[bytes]) -> Cost:
    """Returns the mean: a look at the clock for each would be much of it."""
    began_s, used_s = time.perf_counter(), time.thread_time()
    for argument in arguments:
        operation(argument)
    each_s = (time.perf_counter() - began_s) / len(arguments)
    used = {"processor_us": (time.thread_time() - used_s) / len(arguments) * 1e6}
    return Cost(work, 1 / each_s, each_s * 1e3, {"caller": used})
