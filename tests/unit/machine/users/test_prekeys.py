"""Prekeys: each one-time prekey goes to one caller, whatever is uploaded again."""

from __future__ import annotations

from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from kvraft.api.limits import PREKEYS_MAX, PREKEYS_TAKEN_MAX
from kvraft.api.reasons import Reason
from kvraft.machine import restored_state
from kvraft.machine.machine import Machine
from kvraft.machine.users.check import StateCheck
from kvraft.v1 import prekey_pb2, session_pb2
from tests.unit.machine.users.message_store import check_laws
from tests.unit.machine.users.user_store import UserStore

X, KYBER = "x25519", "ml-kem-1024"


def prekey(key_id: int, data: bytes = b"") -> prekey_pb2.Prekey:
    return prekey_pb2.Prekey(key_id=key_id, data=data or b"key %d" % key_id)


def prekeys(*key_ids: int, algorithm: str = X, last_resort: int = 0) -> prekey_pb2.PrekeySet:
    return prekey_pb2.PrekeySet(
        algorithm=algorithm,
        one_time=map(prekey, key_ids),
        last_resort=prekey(last_resort) if last_resort else None,
    )


class Bob(UserStore):
    """With a phone and a laptop, of which only the phone has an identity key."""

    def __init__(self) -> None:
        super().__init__()
        for device_id in ("phone", "laptop"):
            self.do("register_device", session_pb2.RegisterDeviceRequest(user_id="bob", device_id=device_id))
        self.upload(identity="phone's")

    def upload(self, *sets: prekey_pb2.PrekeySet, identity: str = "", device_id: str = "phone") -> Any:
        """The response, or why it failed."""
        request = prekey_pb2.UploadPrekeysRequest(
            user_id="bob", device_id=device_id, identity_key=identity.encode(), sets=sets
        )
        return self.do("upload_prekeys", request)

    def taken(self, actor_id: str = "") -> list[int]:
        """The numbers that somebody gets of the phone; a last resort's below 0."""
        request = prekey_pb2.TakePrekeysRequest(user_id="bob", actor_id=actor_id)
        (bundle,) = self.do("take_prekeys", request).bundles
        assert (bundle.device_id, bundle.identity_key) == ("phone", b"phone's")
        return [-each.prekey.key_id if each.is_last_resort else each.prekey.key_id for each in bundle.prekeys]


@pytest.fixture
def bob() -> Bob:
    return Bob()


def test_each_prekey_is_issued_once_then_the_last_resort_key(bob: Bob) -> None:
    bob.upload(prekeys(1, 2, last_resort=9), prekeys(5, algorithm=KYBER))
    assert [bob.taken() for _ in range(4)] == [[5, 1], [2], [-9], [-9]]


def test_repeated_prekey_upload_changes_nothing(bob: Bob) -> None:
    bob.upload(prekeys(1, 2, 3))
    assert bob.taken() == [1]
    rows = bob.rows()
    (count,) = bob.upload(prekeys(1, 2, 3)).counts
    assert (count.one_time, count.last_key_id, count.has_last_resort) == (2, 3, False)
    assert bob.rows() == rows


def test_reused_prekey_id_is_reported_as_a_conflict(bob: Bob) -> None:
    bob.upload(prekeys(1, 2))
    other = prekey_pb2.PrekeySet(algorithm=X, one_time=[prekey(2, b"other"), prekey(3)])
    (conflict,) = bob.upload(other).conflicts
    assert (conflict.algorithm, conflict.key_id) == (X, 2)
    assert [bob.taken() for _ in range(3)] == [[1], [2], [3]]


def test_new_identity_key_discards_the_prekeys(bob: Bob) -> None:
    bob.upload(prekeys(1, 2, last_resort=9))
    bob.taken()
    assert not bob.upload(identity="another").counts
    assert bob.upload(prekeys(1)).counts[0].one_time == 1


def test_invalid_or_excessive_prekey_requests_are_refused(bob: Bob) -> None:
    bob.upload(prekeys(*range(1, PREKEYS_MAX)))
    for_each = [prekeys(algorithm=f"{number}", last_resort=1) for number in range(4)]
    for upload in ([prekeys(200, 201)], for_each):
        request = prekey_pb2.UploadPrekeysRequest(user_id="bob", device_id="phone", sets=upload)
        assert bob.refused("upload_prekeys", request) is Reason.TOO_MANY_PREKEYS
    assert bob.upload(prekeys(200)).counts[0].one_time == PREKEYS_MAX
    assert bob.upload(prekeys(1), device_id="laptop") is Reason.IDENTITY_KEY_MISSING
    assert bob.upload(prekeys(1), device_id="tablet") is Reason.DEVICE_NOT_FOUND
    unknown = prekey_pb2.TakePrekeysRequest(user_id="nobody")
    assert bob.refused("take_prekeys", unknown) is Reason.USER_NOT_FOUND


def test_prekey_takes_are_rate_limited_per_caller(bob: Bob) -> None:
    bob.upload(prekeys(*range(1, 10), last_resort=99))
    assert [bob.taken("eve") for _ in range(PREKEYS_TAKEN_MAX + 1)] == [[1], [2], [3], [4], [5], [-99]]
    assert bob.taken("ann") == [6]
    bob.now_ms += 3_600_000
    assert bob.taken("eve") == [7]


def test_removing_a_device_deletes_its_prekeys(bob: Bob) -> None:
    bob.do("remove_device", session_pb2.RemoveDeviceRequest(user_id="bob", device_id="phone"))
    bob.do("register_device", session_pb2.RegisterDeviceRequest(user_id="bob", device_id="phone"))
    before = len(bob.data_rows())
    bob.upload(prekeys(1, 2, last_resort=9), prekeys(5, algorithm=KYBER), identity="phone's")
    bob.taken("eve")
    check_laws(bob.state)
    bob.do("remove_device", session_pb2.RemoveDeviceRequest(user_id="bob", device_id="phone"))
    assert len(bob.data_rows()) == before


def test_restore_discards_prekeys_that_may_have_been_taken(bob: Bob) -> None:
    bob.upload(prekeys(1, 2, 3, last_resort=9))
    restored_state.begin_anew(bob.state, bob.now_ms * 1_000, bob.now_ms)
    bob.machine = Machine(bob.state)
    check_laws(bob.state)
    assert bob.taken() == [-9]
    assert bob.upload(prekeys(3, 10)).counts[0].one_time == 1


def test_state_check_detects_a_wrong_prekey_count(bob: Bob) -> None:
    bob.upload(prekeys(1, 2))
    row_key = next(key for key, row in bob.state.rows.items() if row == b"key 1")
    del bob.state.rows[row_key]
    check = StateCheck(bob.state)
    while check.step(100):
        pass
    assert [finding.detail for finding in check.findings] == [
        "one-time x25519 prekeys of device 'phone' is 2, but the actual count is 1"
    ]


@settings(max_examples=200)
@given(
    st.lists(
        st.one_of(st.none(), st.lists(st.integers(1, 30), min_size=1, max_size=6, unique=True)), max_size=30
    )
)
def test_no_prekey_is_issued_twice(steps: list[list[int] | None]) -> None:
    """`steps`: numbers that are uploaded; None: somebody takes one."""
    bob = Bob()
    taken = [number for step in steps for number in (bob.taken() if step is None else _uploaded(bob, step))]
    assert taken == sorted(set(taken))
    check_laws(bob.state)


def _uploaded(bob: Bob, key_ids: list[int]) -> list[int]:
    bob.upload(prekeys(*key_ids))
    return []
