"""Uploads of contacts and lookups of users, with failovers, moves and wrong clocks."""

from __future__ import annotations

import pytest

from kvraft.machine.users.accounts import contacts
from kvraft.rpc.users.accounts import contact_upload
from kvraft.rpc.users.accounts.contact_upload import ContactUploader
from tests.sim.catching_seeds import raising, search
from tests.sim.cells.mutants import Mutant, _edit, _mutant
from tests.sim.synchronization.address_books import AddressBooks
from tests.sim.synchronization.simulation import run

MUTANTS = (
    _mutant("a retry undoes later writes", _edit(ContactUploader, "_begin", ">= known_revision", ">= 0")),
    _mutant("an equal contact is written", _edit(contacts, "_update", "contact == stored", "False")),
    _mutant("one slice is compared", _edit(ContactUploader, "_compare", "len(stored) < SLICE", "True")),
)


@pytest.fixture(autouse=True)
def small_limits(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(contact_upload, "SLICE", 3)
    monkeypatch.setattr(contacts, "DELETIONS_MAX", 5)


@pytest.mark.parametrize(("cells", "seed"), [(1, 1), (3, 2)])
def test_copies_match_the_uploaded_books(cells: int, seed: int) -> None:
    run(seed, cells, rounds=4, workload=AddressBooks)


@pytest.mark.nightly(covered_by="test_copies_match_the_uploaded_books")
@pytest.mark.parametrize("seed", range(3, 51))
def test_copies_match_with_more_seeds(seed: int) -> None:
    run(seed, 3, workload=AddressBooks)


@pytest.mark.sampled
@pytest.mark.acceptance
@pytest.mark.parametrize("mutant", MUTANTS, ids=[each.name for each in MUTANTS])
def test_address_book_mutant_is_caught(mutant: Mutant, monkeypatch: pytest.MonkeyPatch) -> None:
    mutant.inject(monkeypatch)
    failing = raising(AssertionError, lambda seed: run(seed, 1, workload=AddressBooks))
    assert "has as" in str(search(f"address books: {mutant.name}", range(1, 21), failing))
