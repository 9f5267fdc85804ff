"""Who receives a message, whichever way it goes."""

from __future__ import annotations

import pytest

from kvraft.api.reasons import Reason
from kvraft.machine.plain import Recipient
from kvraft.machine.results import Failed
from kvraft.machine.users.messages.recipients import recipients
from tests.unit.machine.users.message_store import MessageStore


@pytest.fixture
def store() -> MessageStore:
    store = MessageStore(("ada", "phone"), ("ada", "laptop"), ("bob", "phone"), ("cid", "phone"))
    store.create_group("bob", "ada", "cid")
    return store


def to(store: MessageStore, **fields: str) -> list[Recipient] | Failed:
    return recipients(store.state, store.request(**fields).message)


def test_direct_message_resolves_to_all_devices_even_for_self(store: MessageStore) -> None:
    assert to(store) == [Recipient("bob", ("phone",), False)]
    assert to(store, user_id="ada") == [Recipient("ada", ("phone", "laptop"), False)]


def test_group_resolves_in_id_order_without_the_sending_device(store: MessageStore) -> None:
    assert to(store, group_id="g") == [
        Recipient("ada", ("laptop",), False),
        Recipient("bob", ("phone",), False),
        Recipient("cid", ("phone",), False),
    ]


def test_block_applies_in_groups_only_with_group_scope(store: MessageStore) -> None:
    store.block("bob", "ada")
    store.block("cid", "ada", groups=True)
    assert to(store) == [Recipient("bob", ("phone",), True)]
    found = to(store, group_id="g")
    assert isinstance(found, list)
    assert [each.user_id for each in found if each.is_blocking] == ["cid"]


def test_unknown_recipient_or_non_member_sender_is_named_in_the_error(store: MessageStore) -> None:
    assert to(store, user_id="eve") == Failed(Reason.USER_NOT_FOUND, name="eve")
    assert to(store, group_id="h") == Failed(Reason.GROUP_NOT_FOUND, name="h")
    assert to(store, group_id="g", sender_id="eve") == Failed(Reason.NOT_MEMBER, name="eve")
