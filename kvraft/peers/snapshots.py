"""Snapshots on the wire: a state as logical rows in key order, with a checksum over the whole.

Only rows are transferred, never files. Threads read and write them in chunks, so that the event loop is not
blocked.
"""

from __future__ import annotations

import asyncio
import hashlib
import struct
from collections.abc import AsyncIterator, Callable, Iterator
from concurrent.futures import Executor
from functools import partial
from typing import Any

import grpc.aio
import structlog

from kvraft.api.errors import RequestError
from kvraft.internal.v1 import raft_pb2
from kvraft.machine.snapshot_check import SnapshotCheck
from kvraft.peers.convert import PeerProtocolError
from kvraft.raft.configuration import Configuration
from kvraft.raft.messages import InstallSnapshot
from kvraft.raft.ready import SendSnapshot
from kvraft.raft.types import Index, NodeId, SnapshotMetadata, Term
from kvraft.storage.chunks import Rows, chunks
from kvraft.storage.errors import StorageError
from kvraft.storage.interfaces import SnapshotReceiver, StateView

logger = structlog.get_logger(__name__)

STALL_TIMEOUT_S = 600.0
"""Limits the time for each part, and for the installation after the last. A limit on the whole transfer would
limit the size of the state."""

_LENGTHS = struct.Struct(">II")


class RowsChecksum:
    """BLAKE2b-256 over every row: lengths of key and value as 4-byte big-endian numbers, key, value."""

    __slots__ = ("_hash", "row_count")

    def __init__(self) -> None:
        self._hash = hashlib.blake2b(digest_size=32)
        self.row_count = 0

    def add(self, key: bytes, value: bytes) -> None:
        self._hash.update(_LENGTHS.pack(len(key), len(value)))
        self._hash.update(key)
        self._hash.update(value)
        self.row_count += 1

    def digest(self) -> bytes:
        return self._hash.digest()


def _read_chunk(read: Iterator[Rows], checksum: RowsChecksum) -> raft_pb2.InstallSnapshotRequest | None:
    chunk = next(read, None)
    if chunk is None:
        return None
    for key, value in chunk:
        checksum.add(key, value)
    keys, values = zip(*chunk, strict=True)
    return raft_pb2.InstallSnapshotRequest(
        rows=raft_pb2.InstallSnapshotRequest.Rows(keys=keys, values=values)
    )


async def _parts(
    order: SendSnapshot,
    view: StateView,
    envelope: raft_pb2.Envelope,
    reader: Executor,
    *,
    state_bytes: int,
    accepts_mismatch: bool,
) -> AsyncIterator[raft_pb2.InstallSnapshotRequest]:
    """Yields the snapshot's requests, and the trailer only if the rows were sound. Raises StorageError,
    RequestError."""
    snapshot = order.snapshot
    yield raft_pb2.InstallSnapshotRequest(
        header=raft_pb2.InstallSnapshotRequest.Header(
            envelope=envelope,
            term=order.term,
            last_included_index=snapshot.index,
            last_included_term=snapshot.term,
            configuration=snapshot.configuration.encode(),
            state_bytes=state_bytes,
        )
    )
    loop = asyncio.get_running_loop()
    checksum = RowsChecksum()
    read = chunks(view.consume(accepts_mismatch=accepts_mismatch))
    while (part := await loop.run_in_executor(reader, _read_chunk, read, checksum)) is not None:
        yield part
    yield raft_pb2.InstallSnapshotRequest(
        trailer=raft_pb2.InstallSnapshotRequest.Trailer(
            row_count=checksum.row_count,
            checksum=checksum.digest(),
            state_digest=view.applied.digest,
            accepts_mismatch=accepts_mismatch,
        )
    )


async def send(
    stub: Any,
    order: SendSnapshot,
    view: StateView,
    envelope: raft_pb2.Envelope,
    reader: Executor,
    *,
    state_bytes: int = 0,
    accepts_mismatch: bool = False,
) -> bool:
    """Streams the view; True once the follower has installed it. Raises StorageError if the view cannot
    be read or is damaged."""
    assert view.applied.index == order.snapshot.index, (view.applied, order)
    logger.info("sending snapshot", peer=order.target, index=order.snapshot.index)
    loop = asyncio.get_running_loop()
    progress_s = loop.time()
    aborted: asyncio.Future[Exception] = loop.create_future()

    async def parts() -> AsyncIterator[raft_pb2.InstallSnapshotRequest]:
        nonlocal progress_s
        try:
            async for part in _parts(
                order, view, envelope, reader, state_bytes=state_bytes, accepts_mismatch=accepts_mismatch
            ):
                progress_s = loop.time()
                yield part
        except (RequestError, StorageError) as error:
            # gRPC would swallow it, and a missing trailer would violate the protocol.
            logger.warning("snapshot was not installed", peer=order.target, detail=str(error))
            aborted.set_result(error)
            await asyncio.wait((call,))

    call = asyncio.ensure_future(stub.InstallSnapshot(parts()))
    try:
        while not call.done():
            if (left_s := progress_s + STALL_TIMEOUT_S - loop.time()) <= 0:
                logger.warning("snapshot was not installed", peer=order.target, detail="the transfer stalled")
                return False
            await asyncio.wait((call, aborted), timeout=left_s, return_when=asyncio.FIRST_COMPLETED)
            if aborted.done():
                if isinstance(failure := aborted.result(), StorageError):
                    raise failure
                return False
        call.result()
    except grpc.aio.AioRpcError as error:
        logger.warning(
            "snapshot was not installed", peer=order.target, code=error.code().name, detail=error.details()
        )
        return False
    finally:
        call.cancel()
    logger.info("snapshot installed", peer=order.target, index=order.snapshot.index)
    return True


def header_to_message(header: raft_pb2.InstallSnapshotRequest.Header) -> InstallSnapshot:
    """Returns the message for Raft once the rows have arrived."""
    return InstallSnapshot(
        sender=NodeId(header.envelope.sender_id),
        target=NodeId(header.envelope.target_id),
        term=Term(header.term),
        snapshot=SnapshotMetadata(
            index=Index(header.last_included_index),
            term=Term(header.last_included_term),
            configuration=Configuration.decode(header.configuration),
        ),
    )


async def receive(
    parts: AsyncIterator[raft_pb2.InstallSnapshotRequest],
    metadata: SnapshotMetadata,
    new_receiver: Callable[[], SnapshotReceiver],
    check: SnapshotCheck,
) -> int:
    """Writes the rows that follow a header beside the state and checks the whole: the generation.

    If anything fails, or the caller is cancelled, no thread writes any more and what was received is
    deleted when this ends. Raises PeerProtocolError if the peer breaks the protocol; StorageError if the own
    disk fails.
    """
    begun: list[SnapshotReceiver] = []
    logger.info("receiving snapshot", index=metadata.index)
    try:
        await _in_thread(lambda: begun.append(new_receiver()))
        await _receive_rows(parts, metadata, begun[0], check)
    except BaseException:
        for receiver in begun:
            await _in_thread(receiver.abandon)
        raise
    return begun[0].generation


async def _in_thread(work: Callable[[], None]) -> None:
    """Runs `work` in a thread. Cancellation waits for the thread, which cannot be interrupted, and would
    otherwise write concurrently with the next one."""
    running = asyncio.get_running_loop().run_in_executor(None, work)
    cancelled: asyncio.CancelledError | None = None
    while not running.done():
        try:
            await asyncio.wait((running,))
        except asyncio.CancelledError as error:
            cancelled = error
    failure = running.exception()
    if cancelled is not None:
        raise cancelled
    if failure is not None:
        raise failure


async def _receive_rows(
    parts: AsyncIterator[raft_pb2.InstallSnapshotRequest],
    metadata: SnapshotMetadata,
    receiver: SnapshotReceiver,
    check: SnapshotCheck,
) -> None:
    checksum = RowsChecksum()
    async for part in parts:
        match part.WhichOneof("part"):
            case "rows":
                keys, values = part.rows.keys, part.rows.values
                if len(keys) != len(values):
                    raise PeerProtocolError(f"a snapshot chunk has {len(keys)} keys and {len(values)} values")
                rows = list(zip(keys, values, strict=True))
                await _in_thread(partial(_write_chunk, receiver, rows, checksum, check))
            case "trailer":
                trailer = part.trailer
                if (trailer.row_count, trailer.checksum) != (checksum.row_count, checksum.digest()):
                    raise PeerProtocolError(
                        f"a snapshot failed its row count or checksum check: {trailer.row_count} rows "
                        f"expected, {checksum.row_count} received"
                    )
                await _in_thread(partial(_finish, receiver, metadata, trailer, check))
                return
            case _:
                raise PeerProtocolError("unknown kind of snapshot part")
    raise PeerProtocolError("a snapshot ended without its trailer")


def _write_chunk(
    receiver: SnapshotReceiver,
    rows: list[tuple[bytes, bytes]],
    checksum: RowsChecksum,
    check: SnapshotCheck,
) -> None:
    try:
        for key, value in rows:
            checksum.add(key, value)
            check.row(key, value)
        receiver.write_rows(rows)
    except ValueError as error:
        raise PeerProtocolError(str(error)) from error


def _finish(
    receiver: SnapshotReceiver,
    metadata: SnapshotMetadata,
    trailer: raft_pb2.InstallSnapshotRequest.Trailer,
    check: SnapshotCheck,
) -> None:
    try:
        check.finish()
        receiver.finish(metadata, trailer.state_digest, accepts_mismatch=trailer.accepts_mismatch)
    except ValueError as error:
        raise PeerProtocolError(str(error)) from error
