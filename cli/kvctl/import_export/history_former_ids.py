"""Keeps the IDs under which 0.8.0 has imported groups and messages.

That release hashed an ID with a character that its Python did not know. Only the cluster can tell which
version that was, so it is asked for the digest of each ID that any version may have hashed.
"""

from __future__ import annotations

import asyncio
import unicodedata
from collections import defaultdict
from collections.abc import Awaitable, Callable
from functools import partial
from typing import Any

from google.protobuf.message import Message

from kvctl.import_export.history_batches import empty_request
from kvctl.import_export.history_lines import digest, with_ids
from kvctl.import_export.history_spool import Spool
from kvraft.client import errors
from kvraft.v1.group_pb2 import ImportGroupRequest
from kvraft.v1.message_pb2 import CONTENT_TYPE_TEXT, ImportHistoryResponse

_UNKNOWN = (ImportHistoryResponse.OUTCOME_IMPORTED, ImportHistoryResponse.OUTCOME_OUT_OF_ORDER)
_AT_ONCE = 100


def _may_have_been_hashed(own_id: str) -> bool:
    """Every Python has the tables of Unicode 3.2, so the result does not depend on its version."""
    return not own_id.isascii() and any(unicodedata.ucd_3_2_0.category(each) == "Cn" for each in own_id)


class FormerIds:
    """Replaces IDs in a spool with their digests. `write` runs a command, and `get_group` reads a group."""

    def __init__(
        self,
        spool: Spool,
        write: Callable[[str, Message], Awaitable[Any]],
        get_group: Callable[[str], Awaitable[object]],
    ) -> None:
        self._spool, self._write, self._get_group = spool, write, get_group

    async def adopt_groups(self) -> None:
        """Renames the groups that exist under their digests, or were deleted under them."""
        for group_id in self._spool.group_ids(_may_have_been_hashed):
            former_id = digest(group_id)
            if next(self._spool.lines(former_id), None) is not None:
                continue  # the file has that ID too
            if await self._exists(former_id) or await self._was_deleted(group_id):
                self._spool.rewrite(group_id, partial(with_ids, conversation=former_id, message_ids={}))

    async def _exists(self, group_id: str) -> bool:
        try:
            await self._get_group(group_id)
        except errors.NotFound:
            return False
        return True

    async def _was_deleted(self, group_id: str) -> bool:
        """An update refuses a group that was deleted after its import."""
        if (line := self._spool.group_line(group_id)) is None:
            return False
        request = ImportGroupRequest.FromString(line.encoded)
        request.group.group_id, request.update, request.validate_only = digest(group_id), True, True
        try:
            await self._write("import_group", request)
        except errors.KvraftError as error:
            if error.reason not in ("IMPORT_REFUSED", "TOO_MANY_GROUPS"):
                raise
            return error.reason == "IMPORT_REFUSED"
        return False

    async def adopt_messages(self) -> None:
        """Renames the messages that were imported under their digests."""
        by_conversation = defaultdict[str, list[str]](list)
        for conversation, message_id in self._spool.message_ids(_may_have_been_hashed):
            if not self._spool.has_message(conversation, digest(message_id)):
                by_conversation[conversation].append(message_id)
        for conversation, message_ids in by_conversation.items():
            hashed = await self._imported_as_digests(conversation, message_ids)
            if digests := {each: digest(each) for each in hashed}:
                self._spool.rewrite(
                    conversation, partial(with_ids, conversation=conversation, message_ids=digests)
                )

    async def _imported_as_digests(self, conversation: str, message_ids: list[str]) -> list[str]:
        found: list[bool] = []
        for start in range(0, len(message_ids), _AT_ONCE):
            digests = map(digest, message_ids[start : start + _AT_ONCE])
            found += await asyncio.gather(*(self._is_imported(conversation, each) for each in digests))
        return [each for each, is_found in zip(message_ids, found, strict=True) if is_found]

    async def _is_imported(self, conversation: str, message_id: str) -> bool:
        """Validates a request with only this ID, because a live conversation refuses one with any new ID."""
        request = empty_request(conversation)
        request.validate_only = True
        message = request.messages.add().message
        message.message_id, message.sender_id = message_id, request.user_id or message_id
        setattr(message, "user_id" if request.peer_id else "group_id", request.peer_id or conversation)
        message.content_type = CONTENT_TYPE_TEXT
        message.original_time.SetInParent()
        try:
            return (await self._write("import_history", request)).outcomes[0] not in _UNKNOWN
        except errors.KvraftError as error:
            if error.reason != "IMPORT_REFUSED":
                raise
            return False
