"""Each command of user data that the contract has is done by one function."""

from __future__ import annotations

import pytest

from kvraft.machine.users import commands
from kvraft.v1 import user_data_pb2
from tests.unit.machine.users.message_store import MessageStore


def test_every_user_data_command_has_a_handler() -> None:
    contract = {field.name for field in user_data_pb2.UserDataCommand.DESCRIPTOR.fields}
    assert set(commands.COMMANDS) == contract


def test_a_foreign_read_must_be_declared(monkeypatch: pytest.MonkeyPatch) -> None:
    store = MessageStore()
    undeclared = commands.COMMANDS["create_group"]._replace(reads=None)
    monkeypatch.setitem(commands.COMMANDS, "create_group", undeclared)
    with pytest.raises(AssertionError, match="without declaring"):
        store.create_group("ada")
