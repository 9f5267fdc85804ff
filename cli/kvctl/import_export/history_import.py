"""Imports the conversations of a `Spool`: many at once, and the requests of each one after the other.

The cluster recognizes imported messages, so every request can be retried, and a run needs no checkpoint.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field
from functools import partial
from typing import Any, TypeVar

from google.protobuf.message import Message

from kvctl.exit_codes import ExitCode
from kvctl.failure import Failure
from kvctl.import_export.history_lines import Kind, Line
from kvctl.import_export.history_spool import Spool
from kvctl.import_export.message_import import RETRY_S, RETRY_S_MAX
from kvctl.printing.output import print_note
from kvraft.api import limits, media_uris
from kvraft.client import Client, errors
from kvraft.client.users.commands import write
from kvraft.v1.group_pb2 import ImportGroupRequest
from kvraft.v1.message_pb2 import ImportHistoryRequest

T = TypeVar("T")
_LEVEL = 7
_BATCH_BYTES = limits.IMPORT_BYTES_MAX // 2
"""It leaves room for the read state. A message with its reactions is smaller."""
_TRANSIENT = (errors.Unavailable, errors.DeadlineExceeded, errors.OutcomeUnknown, errors.ResourceExhausted)
_OF_CONVERSATION = (
    "IMPORT_REFUSED",
    "INVALID_ARGUMENT",
    "GROUP_",
    "TOO_MANY_GROUPS",
    "TOO_MANY_MEDIA",
    "MEDIA_",
)
"""Prefixes of the reasons that stop only one conversation."""


@dataclass(slots=True)
class Counts:
    """The results so far. The first four count messages."""

    imported: int = 0
    present: int = 0
    out_of_order: int = 0
    unlinked_replies: int = 0
    evicted: int = 0
    refused: list[str] = field(default_factory=list)


class HistoryImporter:
    """One run. `concurrency` bounds the messages in flight, so that live traffic waits little."""

    def __init__(self, client: Client, spool: Spool, concurrency: int, patience_s: float) -> None:
        self._client, self._spool, self._patience_s = client, spool, patience_s
        self._room, self._is_freed = concurrency, asyncio.Event()
        self.counts = Counts()

    async def run(self) -> None:
        """Raises KvraftError if the cluster refuses all imports, or stays unavailable."""
        status = await self._call(self._client.cluster.status)
        if 0 < status.feature_level < _LEVEL:  # an older node would call each request invalid
            message = f"the import needs feature level {_LEVEL}; upgrade the nodes, and finalize"
            raise Failure(message, exit_code=ExitCode.REFUSED, reason="FEATURE_LEVEL")
        try:
            async with asyncio.TaskGroup() as tasks:
                for conversation, size in self._spool.conversations():
                    while self._room <= 0:
                        self._is_freed.clear()
                        await self._is_freed.wait()
                    self._room -= (batch_size := min(size, limits.IMPORT_MESSAGES_MAX))
                    tasks.create_task(self._try(conversation, batch_size))
        except ExceptionGroup as failures:
            raise failures.exceptions[0] from None

    async def _try(self, conversation: str, batch_size: int) -> None:
        user_id, _, peer_id = conversation.partition("\t")
        try:
            await self._import(conversation, user_id, peer_id)
        except (errors.KvraftError, OSError) as error:
            if isinstance(error, errors.KvraftError) and not error.reason.startswith(_OF_CONVERSATION):
                raise
            self.counts.refused.append(f"{user_id} and {peer_id}" if peer_id else f"group {conversation}")
            print_note(f"kvctl: refused: {self.counts.refused[-1]}: {error}")
        self._room += batch_size
        self._is_freed.set()

    async def _import(self, conversation: str, user_id: str, peer_id: str) -> None:
        """Sends the lines of a conversation in batches. Each repeats the read state."""
        ids = (
            ImportHistoryRequest(user_id=user_id, peer_id=peer_id)
            if peer_id
            else ImportHistoryRequest(group_id=conversation)
        )
        shared, batch = [ids.SerializeToString()], list[tuple[int, Line]]()
        size_bytes = reactions = 0
        for number, line in self._spool.lines(conversation):
            if line.kind == Kind.GROUP:
                group = ImportGroupRequest.FromString(line.encoded)
                await self._write("import_group", group)
            elif line.kind == Kind.READ:
                shared.append(line.encoded)
            else:
                size_bytes, reactions = size_bytes + len(line.encoded), reactions + line.users
                is_full = size_bytes > _BATCH_BYTES or reactions > limits.MEMBERS_MAX
                if (
                    is_full
                    or len(batch) == limits.IMPORT_MESSAGES_MAX
                    or (batch and batch[-1][1].has_stored_file)
                ):
                    await self._send(shared, batch)
                    batch, size_bytes, reactions = [], len(line.encoded), line.users
                batch.append((number, line))
        if batch or len(shared) > 1:
            await self._send(shared, batch)

    async def _send(self, shared: list[bytes], batch: list[tuple[int, Line]]) -> None:
        """Imports a batch. Only its last message can have a stored file, which is uploaded only if the
        cluster asks for it, so that no deleted file returns."""
        request = ImportHistoryRequest.FromString(b"".join(shared + [line.encoded for _, line in batch]))
        path = batch[-1][1].path if batch else ""
        if batch and batch[-1][1].has_stored_file and request.peer_id:
            last = request.messages[-1].message
            request.user_id, request.peer_id = last.user_id, last.sender_id
        try:
            response = await self._write("import_history", request)
        except errors.NotFound as error:
            if not path or error.reason != "MEDIA_NOT_FOUND":
                raise
            media = request.messages[-1].message.media
            user_id, media_id = media_uris.parse(media.uri) or ("", "")
            empty = ImportHistoryRequest(user_id=user_id, peer_id=user_id)  # creates the file's owner
            await self._write("import_history", empty)
            upload = partial(
                self._client.media.upload, user_id, path, mime_type=media.mime_type, media_id=media_id
            )
            try:
                await self._call(upload)
            except errors.KvraftError:
                print_note(f"kvctl: line {batch[-1][0]:,}: cannot upload {path!r}")
                raise
            response = await self._write("import_history", request)
        late, counts = response.out_of_order_message_ids[:], self.counts
        for number, line in batch if late else ():
            if line.key in late:
                print_note(f"kvctl: line {number:,} is older than a message that is already imported")
        counts.imported += response.imported
        counts.present += len(batch) - response.imported - len(late)
        counts.out_of_order += len(late)
        counts.unlinked_replies += response.unlinked_replies
        counts.evicted += response.evicted

    async def _write(self, kind: str, request: Message) -> Any:
        """The library has no method for these commands, whose requests kvctl builds from stored bytes."""
        return (await self._call(partial(write, self._client._pipeline, kind, request)))[1]

    async def _call(self, call: Callable[[], Awaitable[T]]) -> T:
        """Retries a call while the cluster is unavailable or busy."""
        gives_up_s, backoff_s = time.monotonic() + self._patience_s, RETRY_S
        while True:
            try:
                return await call()
            except _TRANSIENT as error:
                if time.monotonic() >= gives_up_s or error.reason == "MEDIA_QUOTA_EXCEEDED":
                    raise
            await asyncio.sleep(backoff_s)
            backoff_s = min(2 * backoff_s, RETRY_S_MAX)
