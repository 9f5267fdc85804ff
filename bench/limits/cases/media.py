"""A user with the most files, of which one has the most references."""

from __future__ import annotations

import asyncio
from hashlib import sha256
from typing import Any

from bench.limits.cases import users
from bench.limits.cases.users import ANN, BOB, message, send, user_ids
from bench.limits.catalog import DESTROYS, State
from bench.limits.cell import Cell, RefusedError
from kvraft.api import limits
from kvraft.media.settings import MediaSettings

SHARED = {"user_id": ANN, "media_id": "shared"}
_AT_ONCE = 4
_CHUNK = bytes(limits.MEDIA_CHUNK_BYTES_MAX)


async def _upload(cell: Cell, media_id: str, chunks: int = 0) -> Any:
    digest = sha256()
    for _ in range(chunks):
        digest.update(_CHUNK)
    async with cell.stream("UploadMedia") as stream:
        file = {"size_bytes": chunks * len(_CHUNK), "sha256": digest.digest(), "file_name": "n" * 255}
        await stream.send(user_id=ANN, media_id=media_id, **file)
        for _ in range(chunks):
            await stream.send(data=_CHUNK)
        await stream.end()
        return (await stream.read()).media


@State.of(gate_scale=0.05)
async def many_files(cell: Cell) -> None:
    """The shared file is in one message to each of many groups."""
    await users.register(cell, [ANN, BOB, "stranger"])
    shared = await _upload(cell, "shared", 1)
    media_ids = user_ids(cell.scaled(limits.MEDIA_FILES_MAX) - 2, "file")

    async def upload_some(first: int) -> None:
        for media_id in media_ids[first::_AT_ONCE]:
            await _upload(cell, media_id)

    await asyncio.gather(*map(upload_some, range(_AT_ONCE)))
    for group_id in user_ids(cell.scaled(limits.MEDIA_REFERENCES_MAX), "group"):
        await cell.call("CreateGroup", group={"group_id": group_id}, owner_id=ANN, member_ids=[BOB])
        await cell.write([send(message(1, ANN, group_id=group_id, media=shared.ref), keep_history=True)])


many_files.listing("ListMedia", user_id=ANN)
many_files.call("GetMedia", **SHARED, viewer_id=BOB)
many_files.call("AdoptMediaStore", delete_unknown=True)


@many_files.case("GetMedia")
async def without_access(cell: Cell) -> None:
    """It examines every grant."""
    try:
        await cell.call("GetMedia", **SHARED, viewer_id="stranger")
    except RefusedError as refusal:
        if refusal.reason != "MEDIA_NOT_FOUND":
            raise


@many_files.case("UploadMedia")
async def largest(cell: Cell) -> None:
    await _upload(cell, "largest", cell.scaled(MediaSettings().file_bytes_max // len(_CHUNK)))
    await cell.call("DeleteMedia", user_id=ANN, media_id="largest")


@many_files.case("DownloadMedia")
async def whole_file(cell: Cell) -> None:
    await _upload(cell, "download", cell.scaled(MediaSettings().file_bytes_max // len(_CHUNK)))
    await cell.begin()
    await cell.call("DownloadMedia", user_id=ANN, media_id="download")


many_files.call("DeleteMedia", DESTROYS, **SHARED, whole_file=True)
users.add_whole_user(many_files)
