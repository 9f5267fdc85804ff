"""How the gateway divides the body of an upload into messages."""

import asyncio
from types import SimpleNamespace

from kvraft.gateway import media_upload
from kvraft.rpc.users.media.media_content import PROGRESS_BYTES
from kvraft.v1.media_pb2 import UploadMediaRequest
from tests.sim.cells.virtual_loop import VirtualLoop

PIECE = bytes(16 << 10)


def forwarded(bursts, pieces, pause_s):
    """Sends bursts of pieces, and returns the time and size of each message to the node."""
    loop, written = VirtualLoop(), []

    async def events():
        for _ in range(bursts):
            await asyncio.sleep(pause_s)
            for _ in range(pieces):
                yield {"body": PIECE, "more_body": True}
        await asyncio.sleep(pause_s)
        yield {}

    async def write(encoded):
        written.append((loop.time(), len(UploadMediaRequest.FromString(encoded).data)))

    async def story():
        body = events()
        request = SimpleNamespace(scope={}, receive=body.__anext__)
        call = SimpleNamespace(write=write, done_writing=body.aclose)
        await media_upload._send(call, request, UploadMediaRequest(size_bytes=bursts * pieces * len(PIECE)))

    try:
        loop.run_until_complete(story())
    finally:
        loop.close()
    assert sum(size for _, size in written) == bursts * pieces * len(PIECE)
    return written


def test_a_fast_upload_takes_few_messages():
    assert len(forwarded(1, 1_024, 0)) < 1_024 / 10


def test_the_node_sees_the_progress_of_every_burst():
    written = forwarded(3, 15, 40)
    for burst in (1, 2, 3):
        assert sum(size for time_s, size in written if round(time_s / 40) == burst) >= PROGRESS_BYTES
