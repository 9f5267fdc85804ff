"""ContactService: uploads of contacts, and reads of contacts, block lists and users, on any node.

The pages of a list are read at different revisions. Their tokens carry the first page's revision, which the
last page returns as the start of the next synchronization. No change is therefore missed, though some are
repeated.
"""

# ruff: noqa: N802 - gRPC names the methods

from __future__ import annotations

import struct
from collections.abc import Iterator
from typing import NamedTuple

from kvraft.api.errors import RequestError
from kvraft.api.protowire import repeated
from kvraft.api.reasons import Reason
from kvraft.machine.users.accounts import blocks, contacts
from kvraft.machine.users.accounts.contacts import ContactChange
from kvraft.machine.users.core import keys
from kvraft.node.serving import Serving
from kvraft.rpc.core.context import Context
from kvraft.rpc.core.header import ResponseHeaders
from kvraft.rpc.core.page_tokens import unknown_token
from kvraft.rpc.core.pages import Page, last_id
from kvraft.rpc.users.accounts.contact_requests import check_find_users
from kvraft.rpc.users.accounts.contact_upload import ContactUploader, WriteStep
from kvraft.rpc.users.user_service import UserService, user_of
from kvraft.rpc.validation.checks import check_user_id
from kvraft.v1 import common_pb2, contact_pb2

_REVISIONS = struct.Struct(">QQ")
_MAY_BE_OLD = (common_pb2.CONSISTENCY_AT_LEAST, common_pb2.CONSISTENCY_STALE)
"""The levels that may read an old state. It must still have reached `since_revision`, or a lagging node would
demand a resync."""


class ContactServicer(UserService):
    """Serves contacts and block lists of one node."""

    def __init__(self, node: Serving, headers: ResponseHeaders, write: WriteStep) -> None:
        super().__init__(node, headers)
        self._uploader = ContactUploader(node, headers, write)

    # --- contacts -----------------------------------------------------------------------------

    async def UploadContacts(
        self, request: contact_pb2.UploadContactsRequest, _context: Context
    ) -> contact_pb2.UploadContactsResponse:
        return await self._uploader.upload(request)

    async def FindUsers(
        self, request: contact_pb2.FindUsersRequest, _context: Context
    ) -> contact_pb2.FindUsersResponse:
        check_find_users(request)
        await self._fresh(common_pb2.CONSISTENCY_LINEARIZABLE, 0)
        user_ids = dict.fromkeys(request.user_ids)
        found = await self._read(
            lambda state: [each for each in user_ids if state.get(keys.user_key(each)) is not None]
        )
        return contact_pb2.FindUsersResponse(header=self._header(), user_ids=found)

    async def GetContact(
        self, request: contact_pb2.GetContactRequest, _context: Context
    ) -> contact_pb2.GetContactResponse:
        check_user_id("user_id", request.user_id)
        check_user_id("contact_id", request.contact_id)
        state = await self._fresh(request.consistency, request.min_revision)
        user_of(state, request.user_id)
        contact = contacts.find(state, request.user_id, request.contact_id)
        if contact is None:
            raise RequestError.of(Reason.CONTACT_NOT_FOUND)
        return contact_pb2.GetContactResponse(header=self._header(), contact=contact)

    async def ListContacts(
        self, request: contact_pb2.ListContactsRequest, _context: Context
    ) -> contact_pb2.ListContactsResponse | bytes:
        """Lists all contacts by ID or, with `since_revision`, the changes and deletions since then."""
        check_user_id("user_id", request.user_id)
        since = request.since_revision if request.HasField("since_revision") else None
        page = Page(request, "ListContacts", request.user_id, str(since))
        place = _Place.of(page.after)
        known = page.revision
        if request.consistency in _MAY_BE_OLD:
            known = max(known, since or 0)
        state = await self._fresh(request.consistency, request.min_revision, known)
        user = user_of(state, request.user_id)
        header = self._header()
        sync_revision = place.sync_revision or header.revision
        if since is None:
            rows = contacts.scan_encoded(state, request.user_id, place.contact_id)
            return _page_of_contacts(page, rows, header, sync_revision)
        after = max(since, place.revision)
        if since > header.revision:
            raise _resync_required(since, f"but the cluster is only at revision {header.revision}")
        # A client that starts from revision 0 has no contacts, so it cannot miss a compacted deletion.
        floor = contacts.floor_revision(user)
        is_within_floor = place.revision == floor > since  # the page ended amid that revision's deletions
        if since and (after < floor or is_within_floor):
            raise _resync_required(since, f"but deletions up to revision {floor} may have been compacted")
        changes = contacts.changes_after(state, request.user_id, after, place.contact_id)
        found, token = page.take(
            changes,
            header.revision,
            size_of=_size_of,
            last_of=lambda last: _Place(sync_revision, last.revision, last.contact_id).packed,
        )
        return contact_pb2.ListContactsResponse(
            header=header,
            contacts=[each.contact for each in found if each.contact is not None],
            deleted_ids=[each.contact_id for each in found if each.contact is None],
            next_page_token=token,
            sync_revision=0 if token else sync_revision,
        )

    # --- blocks -------------------------------------------------------------------------------

    async def ListBlockedUsers(
        self, request: contact_pb2.ListBlockedUsersRequest, _context: Context
    ) -> contact_pb2.ListBlockedUsersResponse:
        check_user_id("user_id", request.user_id)
        page = Page(request, "ListBlockedUsers", request.user_id)
        state = await self._fresh(request.consistency, request.min_revision, page.revision)
        user_of(state, request.user_id)
        header = self._header()
        blocked, token = page.take(
            blocks.scan(state, request.user_id, page.after_id),
            header.revision,
            size_of=contact_pb2.BlockedUser.ByteSize,
            last_of=lambda user: user.user_id,
        )
        return contact_pb2.ListBlockedUsersResponse(
            header=header, blocked_users=blocked, next_page_token=token
        )


class _Place(NamedTuple):
    """The position in a page token of ListContacts."""

    sync_revision: int
    """The revision of the first page."""
    revision: int
    """The revision of the previous page's last change; 0 in a list by ID."""
    contact_id: str
    """The previous page's last contact."""

    @classmethod
    def of(cls, after: bytes) -> _Place:
        """Decodes the position of a token; zeros for the first page. Raises RequestError."""
        if not after:
            return cls(0, 0, "")
        contact_id = last_id(after[_REVISIONS.size :])
        if not contact_id:
            raise unknown_token()
        sync_revision, revision = _REVISIONS.unpack_from(after)
        return cls(sync_revision, revision, contact_id)

    @property
    def packed(self) -> bytes:
        return _REVISIONS.pack(self.sync_revision, self.revision) + self.contact_id.encode()


def _page_of_contacts(
    page: Page, rows: Iterator[bytes], header: common_pb2.ResponseHeader, sync_revision: int
) -> bytes:
    """Returns an encoded ListContactsResponse. The stored rows are its `contacts` already."""
    found, token = page.take(
        rows,
        header.revision,
        size_of=len,
        last_of=lambda last: _Place(sync_revision, 0, contact_pb2.Contact.FromString(last).contact_id).packed,
    )
    head = contact_pb2.ListContactsResponse(
        header=header, next_page_token=token, sync_revision=0 if token else sync_revision
    )
    return head.SerializeToString() + repeated(head.CONTACTS_FIELD_NUMBER, found)


def _size_of(change: ContactChange) -> int:
    return len(change.contact_id) if change.contact is None else change.contact.ByteSize()


def _resync_required(since_revision: int, why: str) -> RequestError:
    what = f"changes after revision {since_revision} were requested, {why}"
    return RequestError.of(Reason.RESYNC_REQUIRED, what)
