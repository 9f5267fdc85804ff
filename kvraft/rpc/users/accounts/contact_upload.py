"""UploadContacts: compares an address book with the stored contacts, and writes the differences.

A whole book exceeds the work budget of a command, and is usually almost unchanged. The node therefore
compares it in slices, and proposes only the changes, in commands of bounded size.

An upload with a request ID begins with a command that changes nothing. A retry gets that command's original
revision, and skips the contacts that have changed since: an earlier attempt or a later write has set them.
"""

from __future__ import annotations

import hashlib
from collections.abc import Awaitable, Callable, Iterator, Set
from functools import partial
from itertools import islice

from kvraft.api import errors
from kvraft.api.errors import RequestError
from kvraft.api.limits import CONTACTS_MAX
from kvraft.api.reasons import Reason
from kvraft.machine.users.accounts import contacts
from kvraft.node.serving import Serving
from kvraft.rpc.core.freshness import check_served
from kvraft.rpc.core.header import ResponseHeaders
from kvraft.rpc.users.accounts.contact_requests import check_distinct, check_uploaded
from kvraft.rpc.users.user_service import UserService, user_of
from kvraft.rpc.validation import stored_ids
from kvraft.rpc.validation.checks import IS_STORED, check_user_id
from kvraft.v1.common_pb2 import CONSISTENCY_LINEARIZABLE
from kvraft.v1.contact_pb2 import ContactUpdate, UploadContactsRequest, UploadContactsResponse
from kvraft.v1.user_data_pb2 import ChangeContactsCommand

SLICE = 500
"""Contacts per slice of the comparison, and per command."""
WriteStep = Callable[[ChangeContactsCommand], Awaitable[UploadContactsResponse]]
"""Proposes a command, and returns its result. Raises RequestError."""


class ContactUploader(UserService):
    """Serves the uploads of one node, in the cell of their user."""

    def __init__(self, node: Serving, headers: ResponseHeaders, write: WriteStep) -> None:
        super().__init__(node, headers)
        self._write = write

    async def upload(self, request: UploadContactsRequest) -> UploadContactsResponse:
        """Makes the stored contacts match an address book. Raises RequestError."""
        check_user_id("user_id", request.user_id)
        user_of(await self._fresh(CONSISTENCY_LINEARIZABLE, 0), request.user_id)
        await self._validate(request)
        key, skipped_ids = await self._begin(request) if request.HasField("request_id") else (b"", set())
        removed_ids, updates = await self._compare(request, skipped_ids)
        total = UploadContactsResponse(header=self._header())
        for position, command in enumerate(_commands(request.user_id, removed_ids, updates, key)):
            try:
                applied = await self._write(command)
            except RequestError as error:
                if position == 0 or error.applied == "unknown":
                    raise
                raise errors.outcome_unknown(
                    f"the upload was applied in part ({error.reason.name})"
                ) from None
            total.changed += applied.changed
            total.removed += applied.removed
            total.header.revision = max(total.header.revision, applied.header.revision)
        return total

    async def _validate(self, request: UploadContactsRequest) -> None:
        """Checks every update before any is written. Raises RequestError."""
        check_distinct(request.updates)
        before = IS_STORED.set(partial(self._is_stored, request))
        try:
            for position, update in enumerate(request.updates):
                check_uploaded(f"updates[{position}]", update)
                if (position + 1) % SLICE == 0:
                    await self._next_slice()
        finally:
            IS_STORED.reset(before)

    def _is_stored(self, request: UploadContactsRequest, field: str, value: str) -> bool:
        return stored_ids.is_stored(self._node.state, request, field, value)

    async def _begin(self, request: UploadContactsRequest) -> tuple[bytes, Set[str]]:
        """Records an upload's request ID. Returns a key that all its attempts share, and the contacts that
        have changed since an earlier attempt."""
        known_revision, request_id = self._node.revision, request.request_id
        content = UploadContactsRequest(updates=request.updates, remove_missing=request.remove_missing)
        digest = hashlib.sha256(content.SerializeToString()).digest()
        began = await self._write(
            ChangeContactsCommand(user_id=request.user_id, upload_digest=digest, request_id=request_id)
        )
        numbers = b"%d %d %d " % (began.header.revision, request_id.client_id, request_id.sequence)
        key = numbers + request_id.idempotency_key
        if began.header.revision >= known_revision:
            return key, set()
        check_served(self._node)
        return key, contacts.ids_changed_after(self._node.state, request.user_id, began.header.revision)

    async def _compare(
        self, request: UploadContactsRequest, skipped_ids: Set[str]
    ) -> tuple[list[str], list[ContactUpdate]]:
        """Returns the IDs to remove, and the updates that change something. Raises RequestError."""
        unmatched = {each.contact.contact_id: each for each in request.updates}
        removed_ids, changes, count, after = list[str](), list[ContactUpdate](), 0, ""
        while True:
            check_served(self._node)
            stored = list(islice(contacts.scan(self._node.state, request.user_id, after), SLICE))
            for contact in stored:
                update = unmatched.pop(contact.contact_id, None)
                if contact.contact_id in skipped_ids:
                    continue
                if update is None and request.remove_missing:
                    removed_ids.append(contact.contact_id)
                elif update is not None and contacts.with_update(contact, update) != contact:
                    changes.append(update)
            count += len(stored)
            if len(stored) < SLICE:
                break
            after = stored[-1].contact_id
            await self._next_slice()
        created = [update for contact_id, update in unmatched.items() if contact_id not in skipped_ids]
        if count - len(removed_ids) + len(created) > CONTACTS_MAX:
            raise RequestError.of(Reason.TOO_MANY_CONTACTS)
        return removed_ids, changes + created


def _commands(
    user_id: str, removed_ids: list[str], updates: list[ContactUpdate], key: bytes
) -> Iterator[ChangeContactsCommand]:
    """Yields the commands of an upload. Removals come first, to make room. If the upload has a `key`, they
    are deduplicated, because the same command of an earlier attempt may still be in flight."""
    for field, items in (("removed_ids", removed_ids), ("updates", updates)):
        for start in range(0, len(items), SLICE):
            command = ChangeContactsCommand(user_id=user_id)
            getattr(command, field).extend(items[start : start + SLICE])
            if key:
                command.request_id.idempotency_key = hashlib.sha256(
                    key + command.SerializeToString()
                ).digest()
            yield command
