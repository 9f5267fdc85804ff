"""Validation of the requests of ContactService. Each check raises RequestError."""

from __future__ import annotations

from collections.abc import Sequence

from kvraft.api.errors import RequestError
from kvraft.machine.users.accounts import contacts
from kvraft.rpc.core.rules import check_not_empty, invalid
from kvraft.rpc.validation.checks import check_bytes, check_new_id, check_user_id
from kvraft.rpc.validation.edit_checks import (
    check_different,
    check_etag,
    check_mask,
    check_timestamp,
)
from kvraft.rpc.validation.field_rules import check_fields, validator
from kvraft.v1 import contact_pb2, user_data_pb2

DISPLAY_NAME_BYTES_MAX = 256
DATA_BYTES_MAX = 4_096


@validator(contact_pb2.UpdateContactRequest)
def check_update_contact(request: contact_pb2.UpdateContactRequest) -> None:
    """Checks an UpdateContact."""
    check_user_id("user_id", request.user_id)
    _check_update("update", request.update)


@validator(contact_pb2.BatchUpdateContactsRequest)
def check_batch_update_contacts(request: contact_pb2.BatchUpdateContactsRequest) -> None:
    """Checks a BatchUpdateContacts."""
    check_user_id("user_id", request.user_id)
    check_not_empty("updates", request.updates)
    _check_updates(request.updates)


@validator(user_data_pb2.ChangeContactsCommand)
def check_change_contacts(command: user_data_pb2.ChangeContactsCommand) -> None:
    """Checks a step of an upload."""
    check_user_id("user_id", command.user_id)
    _check_updates(command.updates)
    for contact_id in command.removed_ids:
        check_user_id("removed_ids", contact_id)
    if command.updates and command.removed_ids:
        raise invalid("removed_ids", "must be empty in a command with updates")


def check_uploaded(field: str, update: contact_pb2.ContactUpdate) -> None:
    """Checks one update of an UploadContacts."""
    _check_update(field, update)
    if update.etag:
        raise invalid(f"{field}.etag", f"is not allowed in an upload (contact {update.contact.contact_id!r})")


def check_distinct(updates: Sequence[contact_pb2.ContactUpdate]) -> None:
    """Checks that no contact has two updates."""
    check_different("updates", [update.contact.contact_id for update in updates])


def check_find_users(request: contact_pb2.FindUsersRequest) -> None:
    """Checks a FindUsers."""
    check_not_empty("user_ids", request.user_ids)
    for position, user_id in enumerate(request.user_ids):
        check_user_id(f"user_ids[{position}]", user_id)


@validator(contact_pb2.BlockUserRequest)
def check_block_user(request: contact_pb2.BlockUserRequest) -> None:
    """Checks a BlockUser."""
    check_fields(request)
    if request.blocked_id == request.user_id:
        raise invalid("blocked_id", "must differ from `user_id`; users cannot block themselves")


def _check_updates(updates: Sequence[contact_pb2.ContactUpdate]) -> None:
    for position, update in enumerate(updates):
        _check_update(f"updates[{position}]", update)
    check_distinct(updates)


def _check_update(field: str, update: contact_pb2.ContactUpdate) -> None:
    """Checks an update. An error names the contact."""
    try:
        _check_update_fields(field, update)
    except RequestError as error:
        message = f"{error} (contact {update.contact.contact_id[:100]!r})"
        raise RequestError(error.reason, message, field=error.field) from None


def _check_update_fields(field: str, update: contact_pb2.ContactUpdate) -> None:
    contact = update.contact
    check_user_id(f"{field}.contact.contact_id", contact.contact_id)
    check_new_id(f"{field}.contact.contact_id", contact.contact_id)
    check_bytes(f"{field}.contact.display_name", contact.display_name, DISPLAY_NAME_BYTES_MAX)
    check_bytes(f"{field}.contact.data", contact.data, DATA_BYTES_MAX)
    check_timestamp(f"{field}.contact.mute_until", contact.mute_until)
    check_mask(f"{field}.update_mask", update.update_mask, contacts.FIELDS)
    check_etag(f"{field}.etag", update.etag)
