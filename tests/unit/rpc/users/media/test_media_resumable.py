"""What the calls of a resumable upload do to the store."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from types import SimpleNamespace
from typing import Any
from unittest.mock import AsyncMock, Mock

import pytest

from kvraft.api.errors import RequestError
from kvraft.api.reasons import Reason
from kvraft.media.settings import MediaSettings
from kvraft.media.store import MediaStore as ObjectStore
from kvraft.rpc.users.media import media_resumable, media_rewrites, media_upload
from kvraft.rpc.users.media.media_keeper import MediaKeeper
from kvraft.v1 import media_pb2
from tests.unit.machine.users.test_media import MediaStore

MIB = 1 << 20


class CountedUpload:
    """One upload, with the real state machine, a store that counts bytes and a clock that sleeping moves."""

    def __init__(self) -> None:
        self.machine = MediaStore()
        self.now_s, self.offset, self.copied_bytes = 0.0, 0, 0
        cells = SimpleNamespace(read=AsyncMock(side_effect=lambda read: read(self.machine.state)))
        self.node: Any = SimpleNamespace(cells=cells, fresh=AsyncMock(), revision=1)
        self.keeper = MediaKeeper(self.node, MediaSettings())
        self.keeper.store = self.store = AsyncMock(ObjectStore)
        self.store.read.side_effect = lambda _id, _name, _offset, length, _versions: self._copy(length)
        self.store.put.side_effect = lambda _id, _name, _part, data, _version: self._copy(len(data))
        ids = {"user_id": "ada", "media_id": "f", "object_name": bytes(16)}
        command = media_pb2.ReserveMediaCommand(**ids, size_bytes=64 * MIB, resumable=True, timeout_ms=60_000)
        self.machine.do("reserve_media", command)

    def _copy(self, length: int) -> bytes:
        self.copied_bytes += length
        return bytes(length)

    async def sleep(self, delay_s: float) -> None:
        self.now_s += delay_s + 0.001

    async def update(self, _keeper: object, _request: object, **fields: Any) -> tuple[int, Any]:
        command = media_pb2.UpdateUploadCommand(user_id="ada", media_id="f", **fields)
        if isinstance(result := self.machine.do("update_upload", command), Reason):
            raise RequestError.of(result)
        return 1, result

    def call(self, size_bytes: int, at_end: Callable[[], None] = lambda: None) -> media_resumable.Resumable:
        content: Any = SimpleNamespace(is_read=False, accept=AsyncMock())
        chunks = [bytes(min(64 << 10, size_bytes - start)) for start in range(0, size_bytes, 64 << 10)]

        async def read(_wait_s: float) -> bytes:
            if chunks:
                return chunks.pop()
            at_end()
            content.is_read = True
            return b""

        content.read = read
        request = media_pb2.UploadMediaRequest(
            user_id="ada", media_id="f", action="ACTION_APPEND", offset=self.offset
        )
        return media_resumable.Resumable(self.node, self.keeper, request, content)

    async def append(self, size_bytes: int) -> None:
        self.offset = (await self.call(size_bytes).run())[1].progress.received_bytes


@pytest.fixture
def site(monkeypatch: pytest.MonkeyPatch) -> CountedUpload:
    site = CountedUpload()
    monkeypatch.setattr(media_upload, "update", site.update)
    monkeypatch.setattr(media_upload, "store_with_room", AsyncMock(return_value=b"store"))
    monkeypatch.setattr(media_resumable, "CALL", Mock())
    monkeypatch.setattr(media_rewrites, "time", SimpleNamespace(monotonic=lambda: site.now_s))
    monkeypatch.setattr(media_rewrites, "asyncio", SimpleNamespace(sleep=site.sleep))
    return site


@pytest.mark.parametrize("end", ["nothing", "deletion", "erasure"])
def test_a_cut_call_stores_its_content_only_if_the_upload_exists(site: CountedUpload, end: str) -> None:
    def cut() -> None:
        if end == "deletion":
            site.machine.do("delete_media", media_pb2.DeleteMediaRequest(user_id="ada", media_id="f"))
        elif end == "erasure":
            site.machine.erase("ada")
        raise ConnectionError

    async def story() -> None:
        call = site.call(5, cut)
        with pytest.raises(ConnectionError):
            await call.run()
        await call.clean_up()

    asyncio.run(story())
    assert site.copied_bytes == (5 if end == "nothing" else 0)


def test_an_empty_upload_whose_creation_was_interrupted_can_be_canceled(site: CountedUpload) -> None:
    ids = {"user_id": "ada", "media_id": "f"}
    site.machine = MediaStore()
    command = media_pb2.ReserveMediaCommand(**ids, object_name=bytes(16), resumable=True, timeout_ms=60_000)
    site.machine.do("reserve_media", command)

    def cancel() -> media_pb2.UploadMediaResponse:
        request = media_pb2.UploadMediaRequest(**ids, action="ACTION_CANCEL")
        return asyncio.run(media_resumable.Resumable(site.node, site.keeper, request, Mock()).run())[1]

    assert not cancel().HasField("media")
    with pytest.raises(RequestError) as raised:
        cancel()
    assert raised.value.reason is Reason.MEDIA_NOT_FOUND


@pytest.mark.parametrize("size_bytes", [0, 1])
def test_tiny_appends_copy_at_a_bounded_rate(site: CountedUpload, size_bytes: int) -> None:
    async def story() -> None:
        await site.append(3 * MIB)
        for _ in range(60):
            await site.append(size_bytes)
            site.store.reset_mock()

    asyncio.run(story())
    assert site.offset == 3 * MIB + 60 * size_bytes
    assert site.copied_bytes <= (140 + 8 * site.now_s) * MIB
    assert not site.keeper.rewrites.delay_s("bob")


@pytest.mark.parametrize(("size_bytes", "gap_s"), [(8_000, 2), (256 << 10, 0)], ids=["cut often", "chunks"])
def test_a_slow_link_and_small_chunks_are_not_delayed(
    site: CountedUpload, size_bytes: int, gap_s: int
) -> None:
    async def story() -> None:
        await site.append(3 * MIB)
        for _ in range(60):
            site.now_s += gap_s
            await site.append(size_bytes)
            site.store.reset_mock()

    asyncio.run(story())
    assert (site.offset, site.now_s) == (3 * MIB + 60 * size_bytes, 60 * gap_s)


def test_a_new_file_expires_with_its_message() -> None:
    keeper = Mock(settings=MediaSettings(), write=AsyncMock())
    asyncio.run(media_upload.reserve(keeper, media_pb2.UploadMediaRequest(user_id="ada", media_id="f")))
    assert keeper.write.call_args.kwargs["expires_with_message"]
