"""Validation of the requests of ContactService. Each check raises RequestError."""

from __future__ import annotations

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
from kvraft.v1 import contact_pb2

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
    for position, update in enumerate(request.updates):
        _check_update(f"updates[{position}]", update)
    check_different("updates", [update.contact.contact_id for update in request.updates])


@validator(contact_pb2.BlockUserRequest)
def check_block_user(request: contact_pb2.BlockUserRequest) -> None:
    """Checks a BlockUser."""
    check_fields(request)
    if request.blocked_id == request.user_id:
        raise invalid("blocked_id", "must differ from `user_id`; users cannot block themselves")


def _check_update(field: str, update: contact_pb2.ContactUpdate) -> None:
    contact = update.contact
    check_user_id(f"{field}.contact.contact_id", contact.contact_id)
    check_new_id(f"{field}.contact.contact_id", contact.contact_id)
    check_bytes(f"{field}.contact.display_name", contact.display_name, DISPLAY_NAME_BYTES_MAX)
    check_bytes(f"{field}.contact.data", contact.data, DATA_BYTES_MAX)
    check_timestamp(f"{field}.contact.mute_until", contact.mute_until)
    check_mask(f"{field}.update_mask", update.update_mask, contacts.FIELDS)
    check_etag(f"{field}.etag", update.etag)
