"""Contacts and block lists of users."""

from __future__ import annotations

import os
from collections.abc import Sequence
from dataclasses import dataclass, replace
from datetime import datetime
from functools import partial

from kvraft.client.arguments import checked
from kvraft.client.consistency import LINEARIZABLE, Consistency, consistency_fields
from kvraft.client.header import Header
from kvraft.client.listing import PAGE_SIZE, Listing, whole_list
from kvraft.client.service import Service
from kvraft.client.users.commands import write
from kvraft.client.users.contact_results import (
    BLOCK_SCOPE_NUMBERS,
    BlockedPage,
    BlockedUser,
    BlockResult,
    BlockScope,
    Contact,
    ContactPage,
    DeleteContactResult,
    FindUsersResult,
    GetContactResult,
    UnblockResult,
    UpdateContactResult,
    UpdateContactsResult,
    UploadContactsResult,
)
from kvraft.client.users.keep import KEEP, Keep
from kvraft.client.wire.method import rpc
from kvraft.v1 import contact_pb2

_UPLOAD = replace(rpc(contact_pb2.UploadContactsResponse), is_keyed=True)
_LIST = rpc(contact_pb2.ListContactsResponse)


@checked
@dataclass(frozen=True, slots=True, kw_only=True)
class ContactUpdate:
    """An update that creates or changes a contact. Set at least one field; omitted fields are unchanged."""

    contact_id: str
    """The contact's ID: 1 to 64 bytes without control characters. It need not be a registered user."""
    display_name: str | Keep = KEEP
    """The display name, at most 256 bytes."""
    favorite: bool | Keep = KEEP
    mute_until: datetime | Keep | None = KEEP
    """Mute the contact until this timezone-aware time. None unmutes it."""
    data: bytes | Keep = KEEP
    """Opaque application data, at most 4,096 bytes."""
    etag: str = ""
    """If set, the contact's etag must match. "0" requires that the contact does not exist."""

    def to_message(self) -> contact_pb2.ContactUpdate:
        """Converts to a protobuf message. Raises ValueError."""
        message = contact_pb2.ContactUpdate(contact={"contact_id": self.contact_id}, etag=self.etag)
        for name in ("display_name", "favorite", "data"):
            value = getattr(self, name)
            if value is not KEEP:
                setattr(message.contact, name, value)
                message.update_mask.paths.append(name)
        if self.mute_until is not KEEP:
            message.update_mask.paths.append("mute_until")
            if self.mute_until is not None:
                if self.mute_until.tzinfo is None:
                    raise ValueError(f"mute_until of contact {self.contact_id!r} has no time zone")
                message.contact.mute_until.FromDatetime(self.mute_until)
        if not message.update_mask.paths:
            raise ValueError(f"the update of contact {self.contact_id!r} sets no fields")
        return message


@dataclass(frozen=True, slots=True)
class ContactChanges:
    """The changes to a user's contacts since an earlier revision."""

    header: Header
    changed: tuple[Contact, ...]
    """Created or modified contacts, in revision order."""
    deleted: tuple[str, ...]
    """IDs of deleted contacts, possibly including some that the caller never saw."""
    revision: int
    """The value of `since` for the next `sync` call."""


@checked
class Contacts(Service):
    """`client.contacts`: contacts and block lists. Methods raise NotFound for a user with no registered
    device, or another KvraftError."""

    __slots__ = ()

    async def update(self, user_id: str, update: ContactUpdate) -> UpdateContactResult:
        """Creates or updates a contact. Raises Aborted on an etag mismatch, ResourceExhausted above 10,000
        contacts per user, or ValueError."""
        request = contact_pb2.UpdateContactRequest(user_id=user_id, update=update.to_message())
        header, response = await write(self._pipeline, "update_contact", request)
        return UpdateContactResult.of(response, header)

    async def update_many(self, user_id: str, updates: Sequence[ContactUpdate]) -> UpdateContactsResult:
        """Atomically updates 1 to 500 distinct contacts in one revision. See `update`."""
        request = contact_pb2.BatchUpdateContactsRequest(
            user_id=user_id, updates=[update.to_message() for update in updates]
        )
        header, response = await write(self._pipeline, "batch_update_contacts", request)
        return UpdateContactsResult.of(response, header)

    async def upload(
        self, user_id: str, updates: Sequence[ContactUpdate], *, remove_missing: bool = False
    ) -> UploadContactsResult:
        """Applies an address book of up to 10,000 distinct contacts and 4 MiB. Unchanged contacts cause no
        change, and `remove_missing` deletes those that it lacks. The call is not atomic, but InvalidArgument
        and the limit of contacts precede the first write."""
        request = contact_pb2.UploadContactsRequest(
            user_id=user_id,
            updates=[update.to_message() for update in updates],
            remove_missing=remove_missing,
            request_id={"idempotency_key": os.urandom(16)},
        )
        return UploadContactsResult.of(await self._failover.call(_UPLOAD, request))

    async def find_users(self, user_ids: Sequence[str]) -> FindUsersResult:
        """Returns which of 1 to 1,000 IDs belong to users. It needs read access to each of them."""
        request = contact_pb2.FindUsersRequest(user_ids=user_ids)
        return FindUsersResult.of(await self._failover.call(rpc(contact_pb2.FindUsersResponse), request))

    async def get(
        self, user_id: str, contact_id: str, *, consistency: Consistency = LINEARIZABLE
    ) -> GetContactResult:
        """Reads a contact. Raises NotFound."""
        request = contact_pb2.GetContactRequest(
            user_id=user_id, contact_id=contact_id, **consistency_fields(consistency)
        )
        response = await self._failover.call(rpc(contact_pb2.GetContactResponse), request)
        return GetContactResult.of(response)

    async def delete(self, user_id: str, contact_id: str, *, etag: str = "") -> DeleteContactResult:
        """Deletes a contact if it exists. Raises Aborted on an etag mismatch."""
        request = contact_pb2.DeleteContactRequest(user_id=user_id, contact_id=contact_id, etag=etag)
        header, response = await write(self._pipeline, "delete_contact", request)
        return DeleteContactResult.of(response, header)

    async def list(
        self,
        user_id: str,
        *,
        page_size: int = 50,
        page_token: str = "",
        consistency: Consistency = LINEARIZABLE,
    ) -> ContactPage:
        """Lists a user's contacts in ID order. Returns up to `page_size` (1 to 1,000) items; pass the
        result's `next_page_token` as `page_token` to continue."""
        request = contact_pb2.ListContactsRequest(
            user_id=user_id, page_size=page_size, page_token=page_token, **consistency_fields(consistency)
        )
        response = await self._failover.call(_LIST, request)
        return ContactPage.of(response)

    def all(self, user_id: str, *, consistency: Consistency = LINEARIZABLE) -> Listing[Contact]:
        """Iterates over a user's contacts in ID order: `async for contact in
        client.contacts.all("alice")`."""
        read = partial(self.list, user_id, consistency=consistency)
        return whole_list(read, lambda page: page.contacts)

    async def sync(
        self, user_id: str, since: int = 0, *, consistency: Consistency = LINEARIZABLE
    ) -> ContactChanges:
        """Returns the changes to a user's contacts after `since`, the `revision` of the previous sync (0:
        full sync). Raises OutOfRange (RESYNC_REQUIRED) if `since` is too old: discard the local copy and sync
        from 0."""
        request = contact_pb2.ListContactsRequest(
            user_id=user_id, since_revision=since, page_size=PAGE_SIZE, **consistency_fields(consistency)
        )
        latest: dict[str, Contact | None] = {}
        while True:
            response = await self._failover.call(_LIST, request)
            # A contact that changed since the previous page is listed again; the last version wins.
            for message in response.contacts:
                latest.pop(message.contact_id, None)
                latest[message.contact_id] = Contact.of(message)
            for contact_id in response.deleted_ids:
                latest[contact_id] = None
            request.page_token = response.next_page_token
            if not request.page_token:
                break
        return ContactChanges(
            Header.of(response.header),
            tuple([contact for contact in latest.values() if contact is not None]),
            tuple([contact_id for contact_id, contact in latest.items() if contact is None]),
            response.sync_revision,
        )

    async def block(
        self, user_id: str, blocked_id: str, *, scope: BlockScope = BlockScope.DIRECT
    ) -> BlockResult:
        """Blocks a user or changes the scope of a block. The blocked user cannot detect it. Raises
        ResourceExhausted above 10,000 blocks per user."""
        request = contact_pb2.BlockUserRequest(
            user_id=user_id, blocked_id=blocked_id, scope=BLOCK_SCOPE_NUMBERS[scope]
        )
        header, response = await write(self._pipeline, "block_user", request)
        return BlockResult.of(response, header)

    async def unblock(self, user_id: str, blocked_id: str) -> UnblockResult:
        """Removes a block if it exists."""
        request = contact_pb2.UnblockUserRequest(user_id=user_id, blocked_id=blocked_id)
        header, response = await write(self._pipeline, "unblock_user", request)
        return UnblockResult.of(response, header)

    async def blocked(
        self,
        user_id: str,
        *,
        page_size: int = 50,
        page_token: str = "",
        consistency: Consistency = LINEARIZABLE,
    ) -> BlockedPage:
        """Lists blocked users in ID order, paginated like `list`."""
        request = contact_pb2.ListBlockedUsersRequest(
            user_id=user_id, page_size=page_size, page_token=page_token, **consistency_fields(consistency)
        )
        response = await self._failover.call(rpc(contact_pb2.ListBlockedUsersResponse), request)
        return BlockedPage.of(response)

    def all_blocked(self, user_id: str, *, consistency: Consistency = LINEARIZABLE) -> Listing[BlockedUser]:
        """Iterates over all blocked users in ID order."""
        read = partial(self.blocked, user_id, consistency=consistency)
        return whole_list(read, lambda page: page.blocked)
