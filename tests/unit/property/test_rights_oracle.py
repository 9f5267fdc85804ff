"""What is let in touches only what is granted; and mistakes that others have made are found."""

from __future__ import annotations

from collections.abc import Callable

import pytest

from kvraft.rpc.auth import permissions
from kvraft.rpc.auth.permissions import Rights
from kvraft.rpc.kv import kv_requests, txn_requests
from kvraft.rpc.kv.kv_requests import Bounds
from kvraft.v1 import kv_pb2
from tests.unit.property.rights_oracle import run

Patch = pytest.MonkeyPatch


def test_requests_touch_only_granted_data() -> None:
    assert 1_000 < run(1, 5_000) < 4_900


def _nested_transactions_pass(patch: Patch) -> None:
    """GHSA-rfx7-8w68-q57q of etcd."""
    transaction = txn_requests._Conversion.transaction

    def outermost_only(conversion, request, txn, *, depth):  # type: ignore[no-untyped-def]
        with patch.context() as inner:
            if depth > 1:
                inner.setattr(txn_requests.policy, "admit_part", lambda _: None)
            transaction(conversion, request, txn, depth=depth)

    patch.setattr(txn_requests._Conversion, "transaction", outermost_only)


def _comparisons_pass(patch: Patch) -> None:
    admit_part = txn_requests.policy.admit_part

    def admit(part: object) -> None:
        if not isinstance(part, kv_pb2.Compare):
            admit_part(part)  # type: ignore[arg-type]

    patch.setattr(txn_requests.policy, "admit_part", admit)


def _only_the_start_counts(patch: Patch) -> None:
    """GHSA-xg4h-6gfc-h4m8 of etcd: from one granted key to the end."""

    def covers(self, access, start, _end):  # type: ignore[no-untyped-def]
        return any(each.start <= start and (not each.end or start < each.end) for each in self._keys[access])

    patch.setattr(Rights, "_covers", covers)


def _gaps_are_closed(patch: Patch) -> None:
    merged = permissions._merged

    def joined(grants):  # type: ignore[no-untyped-def]
        found = merged(grants)
        return (Bounds(found[0].start, found[-1].end),) if found else ()

    patch.setattr(permissions, "_merged", joined)


def _reading_lets_write(patch: Patch) -> None:
    check_values = Rights._check_values

    def check(self, _access, field, values):  # type: ignore[no-untyped-def]
        check_values(self, permissions._READ, field, values)

    patch.setattr(Rights, "_check_values", check)


def _batches_pass(patch: Patch) -> None:
    patch.setattr(kv_requests.policy, "admit", lambda *_: None)


@pytest.mark.sampled
@pytest.mark.parametrize(
    "apply",
    [
        _nested_transactions_pass,
        _comparisons_pass,
        _only_the_start_counts,
        _gaps_are_closed,
        _reading_lets_write,
        _batches_pass,
    ],
)
def test_authorization_mutant_is_caught(apply: Callable[[Patch], None], monkeypatch: Patch) -> None:
    apply(monkeypatch)
    with pytest.raises(AssertionError, match=r"touched|let in"):
        run(1, 5_000)
