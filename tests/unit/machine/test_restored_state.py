"""A state that another cluster begins with: nobody goes on from what may never have been."""

from __future__ import annotations

from kvraft.internal.v1 import command_pb2
from kvraft.machine import keys, kv
from kvraft.machine.machine import read_revision
from kvraft.machine.users import check
from kvraft.machine.users.accounts import contacts, sessions
from kvraft.machine.users.core import keys as user_keys
from kvraft.machine.users.core.rows import find_device, find_user
from kvraft.v1 import contact_pb2, session_pb2
from tests.unit.machine.users.message_store import MessageStore, check_laws

Command = command_pb2.Command


def test_restore_invalidates_the_resume_points_of_clients() -> None:
    store = MessageStore()
    lease_id = store.grant()
    store.apply(Command(put={"key": b"lock", "value": b"ada", "lease_id": lease_id}))
    store.apply(Command(put={"key": b"k", "value": b"v"}))
    store.do(
        "open_session", session_pb2.OpenSessionRequest(user_id="bob", device_id="phone", lease_id=lease_id)
    )
    client_id = store.apply(Command(register_client={})).revision
    store.apply(Command(put={"key": b"n", "value": b"1"}, client_id=client_id, sequence=1))
    update = contact_pb2.ContactUpdate(contact=contact_pb2.Contact(contact_id="ada"))
    store.do("update_contact", contact_pb2.UpdateContactRequest(user_id="bob", update=update))
    store.send("hello")

    revision = store.restore()

    assert read_revision(store.state) == revision
    assert [key for key, _ in kv.scan(store.state, b"", b"")] == [b"k", b"n"]
    assert sessions.find(store.state, "bob", "phone") is None
    assert not list(store.state.scan(b"\x02", b"\x04")), "no lease and no client is left"
    assert not list(store.state.scan(*keys.ANSWERS))
    found = find_user(store.state, "bob")
    assert found is not None
    device = find_device(found[0], "phone")
    assert device is not None
    assert device.create_revision == found[0].device_set_revision == revision
    assert contacts.floor_revision(found[0]) == revision, "contacts are synchronised from the beginning"
    check_laws(store.state)
    state_check = check.StateCheck(store.state)
    while state_check.step(1_000):
        pass
    assert state_check.findings == []


def test_a_shared_body_does_not_overwrite_one_with_the_same_truncated_id() -> None:
    store = MessageStore(("bob", "phone"), ("bob", "tv"))
    store.restore()
    revision = store.send("first").header.revision
    # Truncated IDs repeat every 2**48 revisions, shifted by one: occupy the next ID too.
    taken = store.live()[0].entry.body_id + 1
    store.state.put(user_keys.body_references_key(user_keys.body_key("bob", taken)), b"\0\0\0\1", None)
    store.machine.skip_to(revision - 1 + (1 << 48))
    store.send("second")
    assert store.ids() == ["first", "second"]
    assert store.live()[1].entry.body_id == taken + 1
