"""One user cannot delete another's messages, or get around a block with a group."""

from __future__ import annotations

from typing import Any

import pytest

from kvraft.api.reasons import Reason
from kvraft.machine.caller import END_USER
from kvraft.machine.users.groups import memberships
from kvraft.v1 import group_pb2
from tests.unit.machine.users.message_store import MessageStore, check_laws
from tests.unit.machine.users.user_store import START_MS


@pytest.fixture
def store() -> MessageStore:
    return MessageStore(("ada", "phone"), ("bob", "phone"), ("eve", "phone"))


@pytest.mark.parametrize(
    "fields", [{}, {"group_id": "g"}, {"deliver_time": {"seconds": START_MS // 1_000 + 1}}]
)
@pytest.mark.parametrize(
    ("level", "first", "second", "replaces"),
    [
        (2, "user:ada", "user:eve", False),
        (2, "ada", "user:eve", False),
        (2, "user:ada", "eve", False),
        (2, "user:ada", "user:ada", True),
        (2, "ada", "user:ada", True),
        (2, "user:ada", "ada", True),
        (2, "ada", "eve", True),
        (8, "ada", "eve", True),
        (9, "ada", "eve", False),
        (9, "ada", "ada", True),
        (9, "ada", "user:ada", True),
        (9, "user:ada", "ada", True),
        (1, "user:ada", "user:eve", True),
    ],
)
def test_collapse_keys_are_scoped_by_caller(
    store: MessageStore, *, level: int, first: str, second: str, replaces: bool, fields: dict[str, Any]
) -> None:
    """A caller without the prefix is a service that sends for that user."""
    store.level = level
    store.create_group("ada", "bob", "eve")
    for message_id, caller in (("first", first), ("second", second)):
        sender_id = caller.removeprefix(END_USER)
        request = store.request(message_id, sender_id=sender_id, collapse_key="é" * 32, **fields)
        store.do("send_message", request, by=caller)
    store.pass_time(1_000)
    assert store.ids() == (["second"] if replaces else ["first", "second"])
    check_laws(store.state)


@pytest.mark.parametrize(("sender_id", "left"), [("ada", ["new"]), ("eve", ["old", "new"])])
def test_a_key_from_before_the_upgrade_is_replaced_only_by_its_sender(
    store: MessageStore, sender_id: str, left: list[str]
) -> None:
    store.level = 8
    store.send("old", collapse_key="k")
    store.level = 9
    store.send("new", sender_id=sender_id, collapse_key="k")
    assert store.ids() == left


def test_a_message_scheduled_before_the_upgrade_spares_other_senders(store: MessageStore) -> None:
    store.level = 8
    store.send("first", collapse_key="k")
    store.send("second", sender_id="eve", collapse_key="k", deliver_time={"seconds": START_MS // 1_000 + 1})
    store.level = 9
    store.pass_time(1_000)
    assert store.ids() == ["first", "second"]


def add(store: MessageStore, actor_id: str, *user_ids: str) -> Any:
    request = group_pb2.AddGroupMembersRequest(group_id="g", actor_id=actor_id, user_ids=user_ids)
    return store.do("add_group_members", request)


@pytest.mark.parametrize("groups", [False, True])
def test_a_blocked_user_cannot_add_the_blocker(store: MessageStore, *, groups: bool) -> None:
    store.block("bob", "eve", groups=groups)
    store.create_group("eve", "bob")
    response = add(store, "eve", "bob", "ada")
    assert (response.added, response.group.member_count) == (1, 2)
    store.send("hello", sender_id="eve", group_id="g")
    assert (store.ids("ada"), store.ids("bob")) == (["hello"], [])
    assert add(store, "", "bob").added == 1, "the application may add anyone"


def test_a_block_does_not_change_which_error_is_returned(
    store: MessageStore, monkeypatch: pytest.MonkeyPatch
) -> None:
    store.block("bob", "eve")
    store.create_group("eve")
    monkeypatch.setattr(memberships, "GROUPS_MAX", 0)
    assert add(store, "eve", "bob") is add(store, "eve", "ada") is Reason.TOO_MANY_GROUPS
