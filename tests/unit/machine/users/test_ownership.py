"""A command keeps to the rows of its owner and does everything else through effects. `OwnedState` enforces
this in every test of this directory, and this one shows that it does."""

from __future__ import annotations

import pytest

from kvraft import compiled
from kvraft.machine.users.core import keys
from tests.unit.machine.users.message_store import MessageStore
from tests.unit.machine.users.owned_state import slot_of_owner


@pytest.mark.skipif(compiled.in_use(), reason="the ownership check inspects Python frames")
def test_access_to_another_owners_row_is_detected() -> None:
    store = MessageStore()
    store.state.slot = slot_of_owner(store.request(user_id="bob"))
    assert store.state.get(keys.user_key("bob"))
    for row_key in (
        keys.user_key("ada"),
        keys.due_key(7, "ada", "phone"),
        keys.BY_LEASE.session_key(7, "ada", "x"),
    ):
        with pytest.raises(AssertionError, match="not its owner's"):
            store.state.get(row_key)
    sent, _ = keys.sent_keys(7, keys.RowKind.GROUP, "bob", "ada", "m")
    assert store.state.get(sent) is None  # a group and a user of one name have one slot
