"""Distinguishes a refused message from the retry of one that was accepted before the back end changed its
decision.

Only the cluster knows which it is, so a refused send is forwarded with an expiry in the past. The state
machine looks for a duplicate first, and returns the original response if it finds one. Otherwise it rejects
the expiry, and the gateway reports the refusal instead. Such a send can never deliver anything.

It does enter the Raft log and the archive, so its content is replaced with a payload that has the same 64-bit
fingerprint and no other information. Nodes of every release recognize a retry by that fingerprint.
"""

from __future__ import annotations

import struct
from collections.abc import Mapping
from typing import Any

import xxhash
from google.protobuf.message import Message

from kvraft.api.errors import RequestError
from kvraft.api.reasons import Reason
from kvraft.client.errors import KvraftError
from kvraft.v1.message_pb2 import CONTENT_TYPE_TEXT, BatchSendMessagesResponse, SendMessageRequest
from kvraft.wire.status import fill_error

Refusals = Mapping[int, RequestError]
"""By position in the batch. A single request has position 0."""

_NO_DUPLICATE = (Reason.TIME_NOT_AHEAD.name, Reason.MESSAGE_ID_REUSED.name)
_KEPT = ("message_id", "sender_id", "user_id", "group_id", "silent")
"""The fields of a message that select its deduplication record and the form of the response."""
_PREFIX = b"kvraft-hook-refused:"
_XXH3_SECRET = 0xDB979083E96DD4DE, 0x1F67B3B7A4A44072
"""Bytes 16 to 31 of the default secret, from the specification of XXH3."""
_XXH3_INVERSE = pow(0x165667919E3779F9, -1, 1 << 64)
"""The inverse of the multiplier of its final mix."""


def expire(request: Message) -> bool:
    """Makes a send undeliverable, and removes its content. Returns False for a request that has no
    deduplication record."""
    if type(request) is not SendMessageRequest or request.ephemeral:
        return False
    kept = {field.name: value for field, value in request.message.ListFields() if field.name in _KEPT}
    empty = SendMessageRequest(
        message={**kept, "content_type": CONTENT_TYPE_TEXT},
        expire_time={"seconds": 1},
        view=request.view,
        # With these, the response to a retry waits for the sender's copy in another cell.
        keep_history=request.keep_history,
        copy_to_sender=request.copy_to_sender or bool(request.device_payloads),
    )
    # For 48 to 64 bytes, XXH3 mixes a sum in which the last two words appear only as their product, each
    # XORed with the secret. With one factor set to 1, the other adds any chosen number to that sum.
    empty.message.payload = _PREFIX + struct.pack("<QQ", _XXH3_SECRET[0], _XXH3_SECRET[1] ^ 1)
    missing = (_unmix(_fingerprint(request)) - _unmix(_fingerprint(empty))) % (1 << 64)
    empty.message.payload = _PREFIX + struct.pack("<QQ", _XXH3_SECRET[0] ^ missing, _XXH3_SECRET[1] ^ 1)
    request.CopyFrom(empty)
    return True


def _fingerprint(request: SendMessageRequest) -> int:
    """Equals the state machine's `deduplication.fingerprint`, which is part of the data format."""
    message, media = request.message, request.message.media
    payload = message.payload
    if by_device := {(each.user_id, each.device_id): each.payload for each in request.device_payloads}:
        entries = [(("", ""), payload), *sorted(by_device.items())]
        payload = b"".join(
            _with_lengths(user.encode(), device.encode(), own) for (user, device), own in entries
        )
    content = struct.pack(">i", message.content_type)
    content += _with_lengths(payload, message.conversation_id.encode())
    if message.HasField("media"):
        content += media.size_bytes.to_bytes(8)
        content += _with_lengths(media.uri.encode(), media.mime_type.encode(), media.sha256)
    if message.reply_to_revision or message.silent or message.system:
        role = struct.pack(">Q??", message.reply_to_revision, message.silent, message.system)
        content = role + message.scope_group_id.encode() + b"\0" + content
    return xxhash.xxh3_64_intdigest(content)


def _with_lengths(*parts: bytes) -> bytes:
    return b"".join((*(len(part).to_bytes(4) for part in parts), *parts))


def _unmix(digest: int) -> int:
    """Inverts the final mix of XXH3."""
    value = (digest ^ digest >> 32) * _XXH3_INVERSE % (1 << 64)
    return value ^ value >> 37


def placeholder(user_id: str) -> SendMessageRequest:
    """Returns an undeliverable send. In a batch, it replaces a refused request that `expire` does not
    support, so that the others keep their positions."""
    message = {"message_id": "kvraft-hook-refused", "user_id": user_id, "content_type": "CONTENT_TYPE_TEXT"}
    return SendMessageRequest(message=message, expire_time={"seconds": 1})


def error_for(refusal: RequestError | None, error: Exception) -> Exception:
    """Returns the refusal if the cluster's error shows that the send was not a retry, or else that error."""
    is_new = isinstance(error, KvraftError) and error.reason in _NO_DUPLICATE
    return refusal if refusal is not None and is_new else error


def report_in_batch(refusals: Refusals, response: Message) -> None:
    """Like `error_for`, for the results of a batch. Any other response stays unchanged."""
    if type(response) is BatchSendMessagesResponse:
        for position, refusal in refusals.items():
            report(refusal, response.results[position].error)


def report(refusal: RequestError, error: Any) -> None:
    """Like `error_for`, for the `error` field of one result, which it changes in place."""
    if error.reason in _NO_DUPLICATE:
        fill_error(error, refusal)  # not in doubt, because every attempt of this call was undeliverable
