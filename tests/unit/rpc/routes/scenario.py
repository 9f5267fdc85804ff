"""Requests of every method, with what the protos promise about their outcomes."""

from __future__ import annotations

from hashlib import sha256
from typing import Any

from google.protobuf.message import Message

from kvraft.api.authorization import LEADER_PROBE_KEY
from kvraft.v1.message_pb2 import SEND_OUTCOME_BLOCKED, DeviceResult
from tests.unit.rpc.auth.test_end_users import NOW_S, signed
from tests.unit.rpc.routes.callers import METHODS, Failure, Outcome, Unary
from tests.unit.rpc.secured_port import ISSUER_SETTINGS

ADMIN, END_USER = "admin", signed(sub="eve", dev="console")
QUEUE_MESSAGES = 20
"""The capacity of a queue, which the test must set."""
SIZES = (10, 20_000)
"""A call above 16 KiB is not batched."""
_REQUESTS = {method.name: request for request, method in METHODS.items()}
_KEY = {"idempotency_key": b"0123456789abcdef"}


class Scenario:
    """Sends the requests by one route, and by a unary call those that it cannot carry."""

    def __init__(self, route: Unary) -> None:
        self._route, self._unary = route, Unary(route.port, route.stack)
        self._node = route.port.node
        self.outcomes: list[tuple[Message, Outcome]] = []

    async def run(self) -> None:
        await self._keys()
        await self._expiring_keys()
        await self._owned_keys()
        await self._leases()
        await self._devices()
        await self._sends()
        await self._sends_to_full_queues()
        await self._queues()
        await self._history()
        await self._groups()
        await self._contacts()
        await self._feeds()
        await self._end_user()
        await self._administration()
        await self._empty_requests()

    async def call(self, method: str, token: str = ADMIN, /, **fields: Any) -> Any:
        request = _REQUESTS[method](**fields)
        route = self._route if self._route.carries(request) else self._unary
        outcome = await route.call(_REQUESTS[method](**fields), token)
        self.outcomes.append((request, outcome))
        return outcome

    async def ok(self, method: str, token: str = ADMIN, /, **fields: Any) -> Any:
        response = await self.call(method, token, **fields)
        assert not isinstance(response, Failure), (method, response)
        return response

    async def fails(self, reason: str, method: str, token: str = ADMIN, /, **fields: Any) -> Failure:
        failure = await self.call(method, token, **fields)
        assert isinstance(failure, Failure), (method, failure)
        assert (failure.reason, failure.applied) == (reason, "no"), failure
        return failure

    async def _keys(self) -> None:
        for size in SIZES:
            key, value = b"k%d" % size, bytes(size)
            written = await self.ok("Put", key=key, value=value)
            kv = (await self.ok("Get", key=key)).kv
            assert (kv.value, kv.mod_revision, kv.version) == (value, written.header.revision, 1)
            assert (await self.ok("Get", key=key, consistency="CONSISTENCY_STALE")).kv == kv
            assert (await self.ok("CompareAndSet", key=key, value=b"new")).current == kv
            reads = [{"get": {"key": key}}, {"range": {"range": {"prefix": key}}}]
            txn = await self.ok("Txn", success=[*reads, {"txn": {"success": [{"put": {"key": b"t"}}]}}])
            assert txn.results[0].get.kv == txn.results[1].range.kvs[0] == kv
            assert (await self.ok("Put", key=key, value=value, return_previous=True)).previous == kv
            assert (await self.ok("Delete", key=key, return_previous=True)).previous.value == value
            assert not (await self.ok("Get", key=key)).HasField("kv")
            operations = [{"put": {"key": key, "value": value}}, {"delete": {"key": key}}]
            assert (await self.ok("BatchWrite", operations=operations)).existed == [False, True]
            assert (await self.fails("INVALID_ARGUMENT", "Put", key=bytes(600), value=value)).field == "key"
            await self.fails("LEASE_NOT_FOUND", "Put", key=key, value=value, lease_id=9)
        first = await self.ok("Put", key=b"t", return_previous=True, request_id=_KEY)
        assert await self.ok("Put", key=b"t", return_previous=True, request_id=_KEY) == first
        await self.fails("IDEMPOTENCY_KEY_REUSED", "Put", key=b"other", request_id=_KEY)
        await self.fails("INVALID_ARGUMENT", "Get", key=b"t", min_revision=1)
        await self.fails("INVALID_ARGUMENT", "DeleteRange", limit=7)
        await self.fails("INVALID_ARGUMENT", "Txn", success=[{"delete_range": {}}])
        assert (await self.ok("DeleteRange", range={"prefix": b"t"})).deleted == 1
        await self.ok("CompactRevisions", revision=first.header.revision)
        await self.fails("INVALID_ARGUMENT", "CompactRevisions", range={"start": b"a"})

    async def _expiring_keys(self) -> None:
        hour = {"seconds": 3_600}
        await self.ok("Put", key=b"session", value=b"a", ttl=hour)
        await self.ok("Put", key=b"session", value=b"b", keep_expiry=True)
        kv = (await self.ok("Get", key=b"session")).kv
        touched = (await self.ok("Touch", key=b"session", ttl={"seconds": 7_200})).kv
        assert (touched.value, touched.mod_revision) == (b"b", kv.mod_revision)
        assert touched.expire_time.seconds - kv.expire_time.seconds >= 3_600
        assert not (await self.ok("Touch", key=b"nothing", ttl=hour)).HasField("kv")
        await self.fails("KEY_NOT_FOUND", "Put", key=b"nothing", keep_expiry=True)
        await self.fails("NOT_A_COUNTER", "Increment", key=b"session")
        first = await self.ok("Increment", key=b"counter", ttl=hour)
        second = await self.ok("Increment", key=b"counter", delta=-3, ttl={"seconds": 1})
        assert (first.value, second.value, second.expire_time) == (1, -2, first.expire_time)
        await self.fails("COUNTER_OVERFLOW", "Increment", key=b"counter", delta=-(2**63))

    async def _owned_keys(self) -> None:
        ann, hour = {"owner": "ann"}, {"seconds": 3_600}
        await self.ok("Put", key=b"session", value=b"ann's", **ann)
        await self.ok("BatchWrite", operations=[{"put": {"key": b"cart"}}], **ann)
        assert (await self.ok("Get", key=b"session", **ann)).kv.value == b"ann's"
        assert not (await self.ok("Get", key=b"session", owner="ben")).HasField("kv")
        assert (await self.ok("Touch", key=b"session", ttl=hour, **ann)).kv.value == b"ann's"
        assert (await self.ok("Increment", key=b"counter", **ann)).value == 1
        assert not (await self.ok("CompareAndSet", key=b"cart", value=b"v", **ann)).succeeded
        read = await self.ok("Txn", success=[{"get": {"key": b"session"}}], **ann)
        assert read.results[0].get.kv.value == b"ann's"
        assert (await self.ok("Delete", key=b"cart", **ann)).deleted
        assert [kv.key for kv in (await self.ok("Range", **ann)).kvs] == [b"counter", b"session"]
        assert [each.owner for each in (await self.ok("ListOwnedKeys")).keys] == ["ann", "ann"]
        assert (await self.ok("DeleteRange", range={"start": b"a"}, **ann)).deleted == 2
        assert (await self.ok("Get", key=b"session")).kv.value == b"b"
        await self.fails("INVALID_ARGUMENT", "Put", key=b"k", lease_id=1, **ann)
        await self.fails("INVALID_ARGUMENT", "Get", key=b"k", owner="")

    async def _leases(self) -> None:
        for request_id in (None, *[{"idempotency_key": b"the key of a grant"}] * 2):
            granted = await self.ok("GrantLease", ttl_ms=60_000, request_id=request_id)
            assert granted.lease.create_revision == granted.header.revision
        lease_id = granted.lease.lease_id
        await self.fails("LEASE_EXISTS", "GrantLease", ttl_ms=60_000, lease_id=lease_id)
        await self.ok("Put", key=b"leased", lease_id=lease_id)
        assert (await self.ok("RevokeLease", lease_id=lease_id)).deleted == 1
        await self.fails("LEASE_NOT_FOUND", "RevokeLease", lease_id=lease_id)

    async def _devices(self) -> None:
        for user_id, device_id in (("bob", "phone"), ("bob", "web"), ("cy", "phone"), ("dan", "phone")):
            await self.ok("RegisterDevice", user_id=user_id, device_id=device_id)
        device = {"user_id": "cy", "device_id": "phone"}
        lease_id = (await self.ok("GrantLease", ttl_ms=60_000)).lease.lease_id
        opened = await self.ok("OpenSession", lease_id=lease_id, **device)
        await self.ok("CloseSession", epoch=opened.session.epoch, **device)
        prekeys = {"identity_key": b"identity", "signed_prekey": {"key_id": 1, "data": b"signed"}}
        sets = [{"algorithm": "x", "one_time": [{"key_id": 2, "data": b"once"}]}]
        await self.ok("UploadPrekeys", sets=sets, **prekeys, **device)
        await self.ok("TakePrekeys", user_id="cy")
        await self.ok("SetPushToken", token={"provider": "apns", "token": "t"}, **device)

    async def _send(self, message_id: str, token: str = ADMIN, /, **fields: Any) -> Any:
        """Sends from Ann to Cy. `message` holds the fields of the message that differ."""
        message = {"message_id": message_id, "sender_id": "ann", "user_id": "cy", "content_type": 1}
        message |= {"sender_device_id": "phone"} | fields.pop("message", {})
        return await self.call("SendMessage", token, message=message, **fields)

    async def _sends(self) -> None:
        for size in SIZES:
            message = {"payload": bytes(size)}
            sent = await self._send(f"m{size}", message=message, keep_history=True)
            assert [field.name for field, _ in sent.ListFields()] == ["header", "accept_time"]
            await self.ok("Put", key=b"later")
            again = await self._send(f"m{size}", message=message, keep_history=True, view="SEND_VIEW_SERVICE")
            assert (again.duplicate, again.header, again.accept_time) == (True, sent.header, sent.accept_time)
            assert [(each.user_id, each.device_id) for each in again.device_results] == [("cy", "phone")]
            assert (await self._send(f"m{size}")).reason == "MESSAGE_ID_REUSED"
            assert (await self._send("x", message=message | {"user_id": "nobody"})).reason == "USER_NOT_FOUND"
            assert (await self._send("", message=message)).field == "message.message_id"
            assert (await self._send("x", message=message, ttl={})).field == "ttl"
            payloads = [{"user_id": "cy", "device_id": "old", "payload": bytes(size)}]
            assert '"old"' in (await self._send("x", device_payloads=payloads)).metadata["extra_devices"]
        assert not (await self._send("typing", ephemeral=True)).outcome
        message = {"message_id": "batched", "sender_id": "ann", "user_id": "dan", "content_type": 1}
        batch = await self.ok("BatchSendMessages", requests=[{"message": message}, {}])
        assert [each.WhichOneof("result") for each in batch.results] == ["response", "error"]

    async def _sends_to_full_queues(self) -> None:
        """Only the sender of a silent message learns of a full queue, and no sender learns of a block."""
        for number in range(QUEUE_MESSAGES):
            message = {"message_id": "1", "sender_id": f"s{number}", "user_id": "bob", "content_type": 1}
            self._node.do(send_message={"message": message})
        await self.ok("PurgeQueue", user_id="bob", device_id="phone")
        full = [DeviceResult(user_id="bob", device_id="web", queue_full=True)]
        eve = {"sender_id": "eve", "sender_device_id": "console", "user_id": "bob"}
        for state in ("unblocked", "blocked"):
            for size in SIZES:
                message = eve | {"payload": bytes(size)}
                for is_duplicate in (False, True):
                    sent = await self._send(
                        f"key {state} {size}", END_USER, message=message | {"silent": True}
                    )
                    assert (sent.device_results, sent.duplicate) == (full, is_duplicate)
                    assert (sent.outcome, sent.queued_devices) == (0, 0)
                sent = await self._send(f"text {state} {size}", END_USER, message=message)
                assert [field.name for field, _ in sent.ListFields()] == ["header", "accept_time"]
            await self.ok("BlockUser", user_id="bob", blocked_id="eve")
        assert (await self._send("x", message=eve, view="SEND_VIEW_SERVICE")).outcome == SEND_OUTCOME_BLOCKED
        assert (await self._send("y", END_USER, message=eve, view="SEND_VIEW_SERVICE")).reason == "FORBIDDEN"
        await self.ok("UnblockUser", user_id="bob", blocked_id="eve")

    async def _queues(self) -> None:
        device = {"user_id": "dan", "device_id": "phone"}
        await self.ok("AcknowledgeMessages", through_seq=1, **device)
        leased = await self.ok("LeaseMessages", **device)
        await self.ok(
            "AcknowledgeMessages", lease_revision=leased.lease_revision or 1, extend_seqs=[2], **device
        )
        results = {"previous_lease_revision": leased.lease_revision or 1, "nacks": [{"seq": 2}]}
        await self.ok("LeaseMessages", **results, **device)
        await self.fails("DEVICE_NOT_FOUND", "LeaseMessages", **results, user_id="dan", device_id="web")
        await self.ok("RedriveDeadLetters", **device)
        await self.ok("DeleteDeadLetters", **device)
        await self.fails("DEVICE_NOT_FOUND", "PurgeQueue", user_id="dan", device_id="web")

    async def _history(self) -> None:
        revision = (await self._send("hello", keep_history=True)).header.revision
        conversation = {"user_id": "cy", "peer_id": "ann"}
        await self.ok("MarkRead", through_revision=revision, **conversation)
        await self.ok("SetReaction", revision=revision, value=b"+1", **conversation)
        await self.ok("SetReaction", revision=revision, value=b"-1", **conversation)
        message = {"message_id": "hello", "sender_id": "ann", "user_id": "cy", "revision": revision}
        await self.ok("EditMessage", payload=bytes(SIZES[1]), **message)
        await self.ok("DeleteMessage", **message)
        await self.ok("Synchronize", user_id="cy")
        muted = {"mute_until": {"seconds": NOW_S + 60}}
        await self.ok("UpdateConversationSettings", settings=muted, **conversation)
        await self.ok("ClearConversation", through_revision=revision, **conversation)
        await self.ok("UpdateUserSettings", user_id="cy", settings={"history_retention": {"max_messages": 9}})
        old = {"message_id": "old", "sender_id": "dan", "user_id": "bob", "content_type": 1}
        old["original_time"] = {"seconds": NOW_S - 60}
        await self.ok("ImportHistory", user_id="bob", peer_id="dan", messages=[{"message": old}])
        file = {"user_id": "cy", "media_id": "photo", "object_name": bytes(16), "timeout_ms": 600_000}
        self._node.do(reserve_media=file | {"mime_type": "image/png", "size_bytes": 2, "sha256": bytes(32)})
        self._node.do(update_upload=file | {"step": "STEP_COMMIT"})
        await self.ok("DeleteMedia", user_id="cy", media_id="photo")

    async def _groups(self) -> None:
        await self.ok("CreateGroup", group={"group_id": "g"}, owner_id="ann", member_ids=["cy"])
        await self.fails("GROUP_EXISTS", "CreateGroup", group={"group_id": "g"}, owner_id="ann")
        await self.ok("UpdateGroup", group={"group_id": "g", "title": "Hikers"})
        await self.fails("USER_NOT_FOUND", "AddGroupMembers", group_id="g", user_ids=["bob", "nobody"])
        await self.ok("AddGroupMembers", group_id="g", user_ids=["bob"])
        await self.ok("SetGroupMemberRole", group_id="g", user_id="cy", role="GROUP_ROLE_ADMIN")
        to_group = {"user_id": None, "group_id": "g"}
        assert not (await self._send("to all", message=to_group | {"silent": True})).device_results
        sent = await self._send("to all again", message=to_group, view="SEND_VIEW_SERVICE")
        assert sent.device_results == [DeviceResult(user_id="bob", device_id="web", queue_full=True)]
        await self.ok("RemoveGroupMembers", group_id="g", user_ids=["bob"])
        await self.ok("DeleteGroup", group_id="g")
        members = [{"user_id": "ann", "role": "GROUP_ROLE_OWNER"}]
        await self.ok("ImportGroup", group={"group_id": "imported"}, members=members)

    async def _contacts(self) -> None:
        await self.ok("UpdateContact", user_id="ann", update={"contact": {"contact_id": "bob"}})
        await self.ok("BatchUpdateContacts", user_id="ann", updates=[{"contact": {"contact_id": "cy"}}])
        await self.ok("UploadContacts", user_id="ann", updates=[{"contact": {"contact_id": "dee"}}])
        await self.ok("FindUsers", user_ids=["ann"])
        await self.ok("DeleteContact", user_id="ann", contact_id="bob")

    async def _feeds(self) -> None:
        await self._send("wake up")
        (entry,) = (await self.ok("LeasePushEntries")).entries
        device = {"user_id": entry.user_id, "device_id": entry.device_id}
        result = device | {"lease_revision": entry.lease_revision, "outcome": 1}
        await self.ok("AcknowledgePushEntries", results=[result])
        await self.ok("DeletePushToken", **device)
        await self.ok("UpdateSubscription", subscription={"name": "feed"})
        await self.ok("AcknowledgeChanges", subscription="feed", results=[{"lease_revision": 1}])

    async def _end_user(self) -> None:
        """An end user gets no advice that is meant for operators."""
        for method, fields in (
            ("Put", {"key": b"k"}),
            ("Get", {"key": b"k"}),
            ("EraseUser", {"user_id": "cy"}),
        ):
            assert "kvctl" not in (await self.fails("FORBIDDEN", method, END_USER, **fields)).message
        await self.fails("NOT_MEMBER", "DeleteGroup", END_USER, group_id="imported", actor_id="eve")

    async def _administration(self) -> None:
        await self.ok("UpdateQuotas", quotas={"queue_share_percent": 50})
        await self.ok("UpdateLifetimePolicy", policy=2)
        await self.ok("SuspendUser", user_id="dan", end_time={"seconds": NOW_S + 60})
        await self.ok("RevokeSessions", user_id="dan")
        await self.ok("RemoveDevice", user_id="bob", device_id="web")
        await self.ok("EraseUser", user_id="dan")
        await self.ok("UpdateRole", role={"name": "reader", "grants": [{"access": 1, "users": "a"}]})
        await self.ok("UpdatePrincipal", principal={"name": "job", "roles": ["reader"]})
        secret = {"sha256": sha256(b"job").digest(), "expire_time": {"seconds": NOW_S + 60}}
        created = await self.ok("CreateToken", principal="job", **secret)
        assert not (await self.ok("Get", "job", key=LEADER_PROBE_KEY)).HasField("kv")
        await self.ok("DeleteToken", token_id=created.token_id)
        await self.ok("DeletePrincipal", principal="job")
        await self.ok("DeleteRole", role="reader")
        issuer = ISSUER_SETTINGS | {"name": "https://other.example.com"}
        await self.fails("ISSUER_CONFLICT", "UpdateIssuer", issuer=issuer)
        await self.ok("UpdateIssuer", issuer=issuer | {"shared_users": True})
        await self.ok("DeleteIssuer", issuer="https://other.example.com")
        await self.ok("EnableAuth")
        subjects = [each.subject for each in (await self.ok("ListAuditEntries")).entries]
        assert sum("queue_share_percent" in each for each in subjects) == 1

    async def _empty_requests(self) -> None:
        """Most are invalid. The last one disables auth. The node has no cells to administer."""
        names = [each.name for each in METHODS.values() if each.containing_service.name != "CellService"]
        for method in sorted(names, key=lambda name: name == "DisableAuth"):
            outcome = await self.call(method)
            if method == "Status":
                outcome.ClearField("uptime_ms")
