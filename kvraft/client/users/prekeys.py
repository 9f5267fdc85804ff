"""Prekeys: with which others write to a device that is offline, encrypted end to end.

    await client.prekeys.upload(
        "bob", "phone", identity_key=public, sets=[PrekeySet("x25519", one_time=[Prekey(1, first), ...])]
    )
    taken = await client.prekeys.take("bob", actor_id="alice")

The library moves bytes; what is in them is the application's protocol: X3DH, PQXDH, MLS.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

from kvraft.api.limits import MEMBERS_MAX
from kvraft.client.arguments import checked, conversation_fields
from kvraft.client.consistency import LINEARIZABLE, Consistency, consistency_fields
from kvraft.client.header import Header
from kvraft.client.service import Service
from kvraft.client.users.commands import write
from kvraft.client.users.prekey_results import (  # noqa: F401 - for old pickles
    DeviceDirectory,
    DevicePrekeys,
    DirectoryEntry,
    Prekey,
    PrekeyBundle,
    PrekeyConflict,
    PrekeyCount,
    PrekeyCountsResult,
    TakenPrekey,
    TakePrekeysResult,
    UploadPrekeysResult,
)
from kvraft.client.wire.method import rpc
from kvraft.v1 import prekey_pb2


@dataclass(frozen=True, slots=True)
class PrekeySet:
    """Prekeys of a device for one algorithm."""

    algorithm: str
    """Application-defined algorithm name, 1 to 32 bytes."""
    one_time: Sequence[Prekey] = ()
    """At most 100 one-time prekeys. Each is returned to only one caller."""
    last_resort: Prekey | None = None
    """The prekey returned when no one-time prekeys remain. None keeps the current one."""


@checked
class Prekeys(Service):
    """`client.prekeys`: public keys for end-to-end encryption. Methods raise NotFound (USER_NOT_FOUND,
    DEVICE_NOT_FOUND) or another KvraftError."""

    __slots__ = ()

    async def upload(
        self,
        user_id: str,
        device_id: str,
        *,
        identity_key: bytes = b"",
        signed_prekey: Prekey | None = None,
        sets: Sequence[PrekeySet] = (),
        low_prekey_threshold: int | None = None,
    ) -> UploadPrekeysResult:
        """Adds one-time prekeys to a device and replaces any other keys that are passed.

        Changing `identity_key` (at most 4,096 bytes) deletes all earlier keys. Prekeys that were already
        uploaded or taken are ignored, so retries are safe. Raises FailedPrecondition (IDENTITY_KEY_MISSING)
        if the first upload has no identity key, or ResourceExhausted (TOO_MANY_PREKEYS).

        The device receives a `LowPrekeys` event when an algorithm's one-time prekeys fall below
        `low_prekey_threshold` (0: never; None keeps the current threshold).
        """
        request = prekey_pb2.UploadPrekeysRequest(
            user_id=user_id,
            device_id=device_id,
            identity_key=identity_key,
            low_prekey_threshold=low_prekey_threshold,
        )
        if signed_prekey is not None:
            _fill(request.signed_prekey, signed_prekey)
        for each in sets:
            added = request.sets.add(algorithm=each.algorithm)
            for prekey in each.one_time:
                _fill(added.one_time.add(), prekey)
            if each.last_resort is not None:
                _fill(added.last_resort, each.last_resort)
        header, response = await write(self._pipeline, "upload_prekeys", request)
        return UploadPrekeysResult.of(response, header)

    async def take(
        self, user_id: str, device_ids: Sequence[str] = (), *, actor_id: str = ""
    ) -> TakePrekeysResult:
        """Takes prekey bundles for some or all of a user's devices. Each one-time prekey goes to only one
        caller. `actor_id` is the requesting user, who gets last-resort prekeys after 5 requests in an
        hour."""
        request = prekey_pb2.TakePrekeysRequest(user_id=user_id, device_ids=device_ids, actor_id=actor_id)
        header, response = await write(self._pipeline, "take_prekeys", request)
        return TakePrekeysResult.of(response, header)

    async def count(self, user_id: str, *, consistency: Consistency = LINEARIZABLE) -> PrekeyCountsResult:
        """Returns the remaining prekeys of a user's devices, so that they can upload more when low."""
        request = prekey_pb2.CountPrekeysRequest(user_id=user_id, **consistency_fields(consistency))
        response = await self._failover.call(rpc(prekey_pb2.CountPrekeysResponse), request)
        return PrekeyCountsResult.of(response)

    async def directory(self, user_id: str, *, peer: str = "", group: str = "") -> DeviceDirectory:
        """Returns the devices and identity keys of a user and a peer, or of a group of which the user is a
        member. It consumes no prekeys."""
        request = prekey_pb2.GetDeviceDirectoryRequest(
            user_id=user_id, **conversation_fields(peer, group), page_size=MEMBERS_MAX
        )
        devices: list[DirectoryEntry] = []
        while True:
            page = await self._failover.call(rpc(prekey_pb2.GetDeviceDirectoryResponse), request)
            devices += map(DirectoryEntry.of, page.devices)
            if not page.next_page_token:
                return DeviceDirectory(Header.of(page.header), tuple(devices), page.version)
            request.page_token = page.next_page_token


def _fill(message: prekey_pb2.Prekey, prekey: Prekey) -> None:
    message.key_id, message.data = prekey.key_id, prekey.data
