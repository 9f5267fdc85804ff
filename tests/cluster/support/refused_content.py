"""Shows that the hook's refusals store no content, whichever version the nodes have."""

from __future__ import annotations

from pathlib import Path
from typing import Any
from uuid import uuid4

from kvraft.v1 import group_pb2, message_pb2
from tests.cluster.support.devices import text
from tests.cluster.support.routes import OK, Connection, carries
from tests.support.fakes.hook_back_end import ALLOW, REFUSE, BackEnd

ACCEPTED, REFUSED = "accepted-words", "refused-words"


def _sends(peer_id: str, group_id: str, prefix: str, words: str) -> list[message_pb2.SendMessageRequest]:
    payload = words.encode()
    plain, reply, file, keys, to_group = (
        text(peer_id, f"{prefix}0", payload=payload),
        text(peer_id, f"{prefix}1", payload=payload, collapse_key=words),
        text(peer_id, f"{prefix}2", payload=payload),
        text(peer_id, f"{prefix}3", device_payloads=[{"user_id": peer_id, "device_id": "phone"}]),
        text(group_id, f"{prefix}4", is_group=True, payload=payload),
    )
    reply.message.reply_to_revision, reply.message.conversation_id = 1, words
    file.message.content_type = message_pb2.CONTENT_TYPE_IMAGE
    file.message.media.CopyFrom(
        message_pb2.MediaRef(uri=f"https://{words}", mime_type=words, file_name=words)
    )
    keys.message.silent, keys.message.scope_group_id, keys.device_payloads[0].payload = (
        True,
        group_id,
        payload,
    )
    return [plain, reply, file, keys, to_group]


def refuse_every_kind(connection: Connection, route: str, back_end: BackEnd, ann: str, bob: str) -> None:
    """Has `ACCEPTED` accepted, and `REFUSED` refused, also under the IDs of the accepted messages. Asserts
    that their retries succeed."""
    group_id, payload = uuid4().hex, REFUSED.encode()
    back_end.always(ALLOW)
    creation = group_pb2.CreateGroupRequest(group={"group_id": group_id}, member_ids=[bob])
    assert connection.call(creation).verdict == OK
    sends = _sends(bob, group_id, route, ACCEPTED)
    accepted = [connection.call(send) for send in sends]
    assert [each.verdict for each in accepted] == [OK] * len(sends), accepted
    back_end.always(REFUSE)
    for send, first in zip(sends, accepted, strict=True):
        retry = connection.call(send)
        assert retry.verdict == OK, (send, retry)
        assert (retry.result.duplicate, retry.result.header.revision) == (True, first.result.header.revision)
    revision = accepted[0].result.header.revision
    refused = [*_sends(bob, group_id, route, REFUSED), *_sends(bob, group_id, "new", REFUSED)]
    others: list[Any] = [
        message_pb2.EditMessageRequest(message_id=f"{route}0", sender_id=ann, user_id=bob, payload=payload),
        message_pb2.SetReactionRequest(user_id=ann, peer_id=bob, revision=revision, value=payload),
        group_pb2.CreateGroupRequest(group={"group_id": REFUSED, "title": REFUSED}),
        group_pb2.UpdateGroupRequest(group={"group_id": group_id, "title": REFUSED}),
    ]
    for request in (*refused, *others):
        assert connection.call(request).reason == "HOOK_REFUSED", request
    if carries(route, batch := message_pb2.BatchSendMessagesRequest(requests=[*sends, *refused])):
        reasons = [result.error.reason for result in connection.call(batch).result.results]
        assert reasons == [""] * len(sends) + ["HOOK_REFUSED"] * len(refused)


def stored_words(directory: Path) -> set[str]:
    """Returns which of `ACCEPTED` and `REFUSED` are in any file."""
    found = set()
    for path in filter(Path.is_file, directory.rglob("*")):
        content = path.read_bytes()
        found |= {words for words in (ACCEPTED, REFUSED) if words.encode() in content}
    return found
