"""Divides the lines of one conversation into requests."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass, field

from kvctl.import_export.history_lines import Kind, Line, direct_users
from kvctl.import_export.history_spool import Spool
from kvraft.api import limits
from kvraft.v1.message_pb2 import ImportHistoryRequest

_BATCH_BYTES = limits.IMPORT_BYTES_MAX // 2
"""It leaves room for the read state. A message with its reactions is smaller."""


@dataclass(slots=True)
class Batch:
    """The lines of one request. Only its last message can have a stored file."""

    shared: bytes
    """The encoded IDs and read state, which each request repeats."""
    lines: list[tuple[int, Line]] = field(default_factory=list)
    is_last: bool = False

    def request(self) -> ImportHistoryRequest:
        """Returns the request. That of a file must name its recipient first."""
        request = ImportHistoryRequest.FromString(
            self.shared + b"".join(line.encoded for _, line in self.lines)
        )
        if self.lines and self.lines[-1][1].has_stored_file and request.peer_id:
            last = request.messages[-1].message
            request.user_id, request.peer_id = last.user_id, last.sender_id
        return request


def empty_request(conversation: str) -> ImportHistoryRequest:
    """Returns a request that only names a conversation."""
    if users := direct_users(conversation):
        return ImportHistoryRequest(user_id=users[0], peer_id=users[1])
    return ImportHistoryRequest(group_id=conversation)


def batches(spool: Spool, conversation: str) -> Iterator[Batch]:
    """Yields the batches of a conversation's messages and read state, if it has any."""
    batch, has_read_state = Batch(empty_request(conversation).SerializeToString()), False
    size_bytes = reactions = 0
    for number, line in spool.lines(conversation):
        if line.kind == Kind.READ:
            batch.shared, has_read_state = batch.shared + line.encoded, True
        elif line.kind == Kind.MESSAGE:
            size_bytes, reactions = size_bytes + len(line.encoded), reactions + line.users
            is_full = size_bytes > _BATCH_BYTES or reactions > limits.MEMBERS_MAX
            follows_file = batch.lines and batch.lines[-1][1].has_stored_file
            if is_full or follows_file or len(batch.lines) == limits.IMPORT_MESSAGES_MAX:
                yield batch
                batch, size_bytes, reactions = Batch(batch.shared), len(line.encoded), line.users
            batch.lines.append((number, line))
    if batch.lines or has_read_state:
        batch.is_last = True
        yield batch
