"""The metadata of media files: quota, lifetimes, permissions and garbage."""

from __future__ import annotations

import asyncio
import hashlib
import itertools
from collections.abc import Iterator
from typing import Any

import pytest

from kvraft.api import media_uris
from kvraft.api.reasons import Reason
from kvraft.machine.users.check import StateCheck
from kvraft.machine.users.core import timers
from kvraft.machine.users.media import media, media_grants, media_rows
from kvraft.rpc.users.admin.export import Part, Step, export_across_cells
from kvraft.rpc.users.user_service import user_of
from kvraft.v1 import admin_pb2, group_pb2, media_pb2, message_pb2
from tests.unit.machine.users.message_store import DAY_MS, MessageStore

Update = media_pb2.UpdateUploadCommand
USERS = ("ada", "bob", "cy", "di")
SHA256 = hashlib.sha256(b"content").digest()
REF = message_pb2.MediaRef(uri="kvraft://media/ada/f")
TIMEOUT_MS = 1_000


class MediaStore(MessageStore):
    """Files are ada's and have 10 bytes, and her quota is 25."""

    def __init__(self) -> None:
        super().__init__(*((user_id, "phone") for user_id in USERS))
        self._names = itertools.count(1)

    def reserve(self, media_id: str = "f", **fields: Any) -> Any:
        """Returns the object name of a new reservation, or else the result."""
        name = next(self._names).to_bytes(16)
        defaults = {"user_id": "ada", "size_bytes": 10, "sha256": SHA256, "mime_type": "image/png"}
        command = media_pb2.ReserveMediaCommand(
            media_id=media_id, object_name=name, quota_bytes=25, timeout_ms=TIMEOUT_MS, **defaults | fields
        )
        result = self.do("reserve_media", command)
        return name if result == media_pb2.ReserveMediaResponse() else result

    def step(self, step: int, name: bytes, media_id: str = "f", **fields: int) -> Any:
        command = Update(user_id="ada", media_id=media_id, object_name=name, step=step, **fields)
        return self.do("update_upload", command)

    def upload(self, media_id: str = "f", lifetime_ms: int = 0, **reservation: Any) -> bytes:
        name = self.reserve(media_id, **reservation)
        self.step(Update.STEP_COMMIT, name, media_id, timeout_ms=DAY_MS, lifetime_ms=lifetime_ms)
        return name

    def unsend(self, message_id: str, sender_id: str = "ada", **to: str) -> None:
        request = message_pb2.DeleteMessageRequest(message_id=message_id, sender_id=sender_id, **to)
        assert self.do("delete_message", request).deleted

    def change_members(self, kind: str, user_id: str) -> None:
        request = {"add": group_pb2.AddGroupMembersRequest, "remove": group_pb2.RemoveGroupMembersRequest}[
            kind
        ]
        assert not isinstance(
            self.do(f"{kind}_group_members", request(group_id="g", user_ids=[user_id])), Reason
        )

    def erase(self, user_id: str) -> int:
        return self.do("erase_user", admin_pb2.EraseUserRequest(user_id=user_id)).erasure_id

    def readers(self, media_id: str = "f") -> set[str]:
        return {each for each in USERS if media_grants.readable(self.state, "ada", media_id, each)}

    def garbage(self) -> list[bytes]:
        return [entry[-16:] for entry in media_rows.garbage(self.state)]

    def collect(self) -> None:
        self.do("forget_media", media_pb2.ForgetMediaCommand(entries=media_rows.garbage(self.state)))

    def findings(self) -> list[str]:
        check = StateCheck(self.state)
        while check.step(100):
            pass
        return [finding.law for finding in check.findings]


@pytest.fixture
def store() -> Iterator[MediaStore]:
    store = MediaStore()
    yield store
    assert store.findings() == []


@pytest.mark.parametrize("end", ["abort", "timeout", "unattached", "lifetime", "delete"])
def test_every_file_removal_queues_garbage_and_leaves_no_row(store: MediaStore, end: str) -> None:
    before = store.data_rows()
    name = (
        store.reserve()
        if end in ("abort", "timeout")
        else store.upload(lifetime_ms=5_000 * (end == "lifetime"))
    )
    if end == "abort":
        store.step(Update.STEP_ABORT, name)
    elif end == "delete":
        store.do("delete_media", media_pb2.DeleteMediaRequest(user_id="ada", media_id="f"))
    else:
        store.pass_time({"timeout": TIMEOUT_MS, "unattached": DAY_MS, "lifetime": 5_000}[end] - 1)
        assert (store.garbage(), store.findings()) == ([], [])
        store.pass_time(1)
    assert store.garbage() == [name]
    assert store.step(Update.STEP_COMMIT, name) is Reason.MEDIA_UPLOAD_ABORTED
    store.collect()
    assert store.data_rows() == before


def test_a_renewed_reservation_lasts_and_a_late_abort_keeps_the_file(store: MediaStore) -> None:
    name = store.reserve()
    store.pass_time(TIMEOUT_MS - 1)
    store.step(Update.STEP_RENEW, name, timeout_ms=TIMEOUT_MS)
    store.pass_time(TIMEOUT_MS - 1)
    assert store.readers() == set()
    assert store.send(media=REF) is Reason.MEDIA_NOT_FOUND
    committed = store.step(Update.STEP_COMMIT, name, timeout_ms=DAY_MS)
    assert (
        store.step(Update.STEP_COMMIT, name, timeout_ms=1) == committed == store.step(Update.STEP_ABORT, name)
    )
    assert (store.readers(), store.garbage()) == ({"ada"}, [])


def test_the_quota_counts_reservations_and_a_retry_once(store: MediaStore) -> None:
    store.upload("a")
    first = store.reserve("b")
    assert store.reserve("c", size_bytes=6) is Reason.MEDIA_QUOTA_EXCEEDED
    assert store.reserve("b", size_bytes=16) is Reason.MEDIA_QUOTA_EXCEEDED
    assert isinstance(store.reserve("b", size_bytes=15), bytes)
    assert store.garbage() == [first]
    assert store.reserve("a").media.media_id == "a"
    assert store.reserve("a", sha256=bytes(32)) is Reason.MEDIA_ID_REUSED
    assert store.reserve(user_id="nobody") is Reason.USER_NOT_FOUND


def test_number_of_media_files_is_limited(store: MediaStore, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(media, "MEDIA_FILES_MAX", 1)
    store.upload("a")
    assert store.reserve("b", size_bytes=1) is Reason.MEDIA_QUOTA_EXCEEDED


def test_an_attached_file_lasts_until_its_lifetime_ends(store: MediaStore) -> None:
    store.upload("f")
    store.upload("short", lifetime_ms=2 * DAY_MS)
    store.send(media=REF)
    store.send(media={"uri": media_uris.uri_of("ada", "short")})
    store.pass_time(2 * DAY_MS - 1)
    assert store.readers("short") == {"ada", "bob"}
    store.pass_time(1)
    assert (store.readers("short"), store.readers("f")) == (set(), {"ada", "bob"})


def test_only_a_reader_forwards_and_the_last_reference_deletes_the_file(store: MediaStore) -> None:
    name = store.upload()
    forwarded = store.request("fwd", sender_id="bob", user_id="cy", media=REF)
    assert store.refused("send_message", forwarded) is Reason.MEDIA_NOT_FOUND
    store.send("first", media=REF)
    assert store.send("first", media=REF).duplicate
    store.send("second", user_id="di", media=REF, device_payloads=[{"user_id": "di", "device_id": "phone"}])
    store.do("send_message", forwarded)
    assert store.readers() == set(USERS)
    store.unsend("second", user_id="di")
    store.unsend("first", user_id="bob")
    assert (store.readers(), store.findings()) == ({"ada", "bob", "cy"}, [])
    store.unsend("fwd", "bob", user_id="cy")
    assert (store.readers(), store.garbage()) == (set(), [name])


@pytest.mark.parametrize(
    ("ref", "reason"),
    [
        ({"uri": REF.uri, "size_bytes": 11}, Reason.MEDIA_REF_MISMATCH),
        ({"uri": REF.uri, "sha256": bytes(32)}, Reason.MEDIA_REF_MISMATCH),
        ({"uri": "kvraft://media/%61da/f"}, Reason.MEDIA_NOT_FOUND),
        ({"uri": "kvraft://media/ada%00m/f"}, Reason.MEDIA_NOT_FOUND),
        ({"uri": "kvraft://media/%ff/f"}, Reason.MEDIA_NOT_FOUND),
        ({"uri": f"kvraft://media/{'a' * 600}/f"}, Reason.MEDIA_NOT_FOUND),
        ({"uri": "kvraft://media/"}, Reason.MEDIA_NOT_FOUND),
    ],
)
def test_invalid_media_reference_is_refused(store: MediaStore, ref: dict[str, Any], reason: Reason) -> None:
    store.upload()
    assert store.refused("send_message", store.request(media=ref)) is reason


def test_media_references_are_limited(store: MediaStore, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(media_grants, "MEDIA_REFERENCES_MAX", 1)
    store.upload()
    store.send(media=REF)
    assert store.refused("send_message", store.request(media=REF)) is Reason.TOO_MANY_MEDIA_REFERENCES


def test_other_uris_and_feature_level_1_are_not_checked(store: MediaStore) -> None:
    latest, store.level = store.level, 1
    assert store.send(media=REF).queued_devices == 1
    store.level = latest
    assert store.send(media={"uri": "https://example.org/f"}).queued_devices == 1
    assert not any(key.startswith(b"\x0f") for key in store.rows())


def test_a_blocker_gets_no_access_and_the_sender_sees_no_difference(store: MediaStore) -> None:
    store.upload("f")
    store.upload("g")
    store.block("bob", "ada")
    store.send(media=REF)
    store.send(user_id="cy", media={"uri": media_uris.uri_of("ada", "g")})
    assert (store.readers("f"), store.readers("g")) == ({"ada"}, {"ada", "cy"})
    blocked, delivered = media_rows.files_of(store.state, "ada")
    assert (blocked.references, blocked.expire_time) == (delivered.references, delivered.expire_time)


@pytest.mark.parametrize("keep_history", [False, True])
def test_a_group_message_shares_with_the_members_of_that_time(
    store: MediaStore, *, keep_history: bool
) -> None:
    store.upload()
    store.create_group("ada", "bob", "cy")
    store.block("cy", "ada", groups=True)
    store.send("m", group_id="g", media=REF, keep_history=keep_history)
    store.change_members("add", "di")
    store.send(group_id="g", keep_history=keep_history)
    assert store.readers() == {"ada", "bob"}
    store.change_members("remove", "bob")
    assert store.readers() == ({"ada", "bob"} if keep_history else {"ada"})
    store.unsend("m", group_id="g")
    assert store.readers() == set()


def test_erasure_takes_the_files_and_a_successor_of_the_id_inherits_no_access(store: MediaStore) -> None:
    names = [store.upload("f"), store.reserve("unfinished")]
    store.send(media=REF)

    async def read(part: Part) -> Step:
        return part(store.state)

    async def export() -> list[bytes]:
        lines = export_across_cells(store.state, "ada", user_of(store.state, "ada"), read, store.now_ms)
        return [line async for line in lines if b'"kind": "media"' in line]

    exported = asyncio.run(export())
    assert [REF.uri.encode() in line for line in exported] == [True]
    store.erase("bob")
    assert not any(
        b"bob" in key + row for key, row in store.rows().items() if key[0] != 7
    )  # 7: the audit log
    store.register("bob", "phone")
    assert store.readers() == {"ada"}
    store.send(user_id="cy", media=REF)
    erasure_id = store.erase("ada")
    assert sorted(store.garbage()) == names
    assert [media_rows.has_garbage(store.state, each) for each in (erasure_id - 1, erasure_id)] == [
        False,
        True,
    ]
    store.collect()
    assert not any(key[0] in (0x0E, 0x0F) for key in store.rows())


def test_an_erasure_waits_only_for_the_garbage_of_its_user(
    store: MediaStore, monkeypatch: pytest.MonkeyPatch
) -> None:
    def is_pending(user_id: str) -> bool:
        return media_rows.has_garbage(
            store.state, erasures[user_id], hashlib.sha256(user_id.encode()).digest()
        )

    store.upload()
    assert store.do("delete_media", media_pb2.DeleteMediaRequest(user_id="ada", media_id="f")).deleted
    erasures = {user_id: store.erase(user_id) for user_id in ("bob", "ada")}
    assert (is_pending("bob"), is_pending("ada")) == (False, True)
    with monkeypatch.context() as patch:
        patch.setattr(media_rows, "GARBAGE_SEARCHED_MAX", 1)
        assert is_pending("bob")
    store.state.put(media_rows.garbage_key(1, bytes(16)), b"", None)  # as level 2 writes it
    assert is_pending("bob")
    store.collect()
    assert (is_pending("bob"), is_pending("ada")) == (False, False)


def test_the_first_store_is_kept_and_a_restore_gives_up_its_ownership(store: MediaStore) -> None:
    def bind(store_id: bytes, marker: bytes, *, adopt: bool = False) -> tuple[bytes, bytes]:
        store.do(
            "bind_media_store", media_pb2.BindMediaStoreCommand(store_id=store_id, marker=marker, adopt=adopt)
        )
        row = media_rows.store(store.state)
        return row.store_id, row.marker

    assert bind(b"a", b"1") == bind(b"b", b"2") == bind(b"b", b"2", adopt=True) == (b"a", b"1")
    store.restore()
    assert bind(b"a", b"3") == (b"a", b"")
    assert bind(b"a", b"3", adopt=True) == (b"a", b"3")


def test_the_check_notices_every_missing_row() -> None:
    store = MediaStore()
    before = store.rows()
    store.upload(lifetime_ms=DAY_MS)
    store.send(media=REF, ttl={"seconds": 60})
    owned = media_rows.usage_key("ada")[:-1]
    (link,) = (key for key, row in store.rows().items() if media_rows.file_key("ada", "f") in row)
    for key, row in store.rows().items():
        if (
            key not in before
            and key.startswith((b"\x0f", timers.ALL[0], owned, link))
            and key != media_rows.reader_key("ada")
        ):
            store.state.delete(key, row)
            assert store.findings(), key
            store.state.put(key, row, None)
    assert store.findings() == []


@pytest.mark.parametrize(("level", "kept"), [(4, ""), (5, "key dmFsdWU=")])
def test_an_upload_keeps_its_metadata_from_level_5(store: MediaStore, level: int, kept: str) -> None:
    store.level = level
    store.reserve(resumable=True, metadata="key dmFsdWU=")
    assert media_rows.find(store.state, media_rows.file_key("ada", "f")).metadata == kept


def test_only_the_newest_call_advances_a_resumable_upload(store: MediaStore) -> None:
    name = store.reserve(resumable=True, sha256=b"")

    def step(kind: int, writer: int, received_bytes: int, version: int = 0) -> bool:
        fields = {"writer": writer, "received_bytes": received_bytes, "part_version": version}
        return store.step(kind, name, timeout_ms=TIMEOUT_MS, **fields) != Reason.MEDIA_UPLOAD_ABORTED

    assert step(Update.STEP_CLAIM, 1, 0)
    assert [step(Update.STEP_SAVE, 1, *each) for each in ((2, 7), (4, 8), (4, 8))] == [True] * 3
    assert not step(Update.STEP_SAVE, 1, 2, 7)
    assert not step(Update.STEP_CLAIM, 2, 2)
    assert step(Update.STEP_CLAIM, 2, 4)
    assert not step(Update.STEP_COMMIT, 1, 10, 9)
    assert not step(Update.STEP_ABORT, 1, 0)
    assert store.readers() == set()
    assert [step(Update.STEP_COMMIT, 2, 10, 5) for _ in range(2)] == [True] * 2
    assert list(media_grants.readable(store.state, "ada", "f", "ada").part_versions) == [5]


@pytest.mark.parametrize("progress", ["claimed", "partial", "complete"])
def test_recreating_a_started_upload_requires_its_hash(store: MediaStore, progress: str) -> None:
    name = store.reserve(resumable=True)
    store.step(Update.STEP_CLAIM, name, writer=1, timeout_ms=DAY_MS)
    if progress != "claimed":
        last = (Update.STEP_SAVE, 4) if progress == "partial" else (Update.STEP_COMMIT, 10)
        store.step(last[0], name, writer=1, received_bytes=last[1], part_version=7, timeout_ms=DAY_MS)
    if progress == "partial":
        store.step(Update.STEP_RELEASE, name, writer=1, timeout_ms=DAY_MS)
    assert store.reserve(resumable=True, sha256=b"") == Reason.MEDIA_ID_REUSED
    assert not isinstance(store.reserve(resumable=True), Reason)
    assert media_rows.find(store.state, media_rows.file_key("ada", "f")).object_name == name


def test_recreating_an_empty_upload_reuses_or_replaces_it(store: MediaStore) -> None:
    fields, file = {"resumable": True, "sha256": b""}, media_rows.file_key("ada", "f")
    name = store.reserve(**fields, file_name="a.png")
    store.reserve(**fields, file_name="a.png")
    assert media_rows.find(store.state, file).object_name == name
    store.reserve(**fields, file_name="b.png")
    assert media_rows.find(store.state, file).file_name == "b.png"


def test_a_resumable_upload_expires_after_its_last_progress(store: MediaStore) -> None:
    name = store.reserve(resumable=True, size_bytes=20)
    store.pass_time(TIMEOUT_MS - 1)
    store.step(Update.STEP_CLAIM, name, writer=1, timeout_ms=TIMEOUT_MS)
    store.pass_time(TIMEOUT_MS - 1)
    assert store.reserve("other") == Reason.MEDIA_QUOTA_EXCEEDED
    store.pass_time(1)
    assert store.garbage() == [name]
    assert isinstance(store.reserve("other"), bytes)
