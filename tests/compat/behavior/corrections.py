"""The accepted differences from the last release. A release empties the lists."""

from __future__ import annotations

from collections.abc import Mapping
from typing import NamedTuple

from tests.compat.releases import ROOT


class Correction(NamedTuple):
    """Why a program of the release is not broken."""

    reason: str
    changelog: str
    """Words of its entry in CHANGELOG.md."""


_REWORDED = Correction(
    "Only text for people differs. The public API is the exit code and the JSON.",
    "confirmations use plainer words",
)

CORRECTIONS: dict[str, dict[str, Correction]] = {
    "transcripts": {
        "auth.txt: kvctl issuer set https://login.example.com tests/cli/scripts/jwks.json "
        "--audience chat --operations-per-second 50": _REWORDED,
        "cluster.txt: kvctl health": _REWORDED,
        "contacts_and_groups.txt: kvctl contact rm ada bob (2)": _REWORDED,
        "contacts_and_groups.txt: kvctl contact unblock ada bob (2)": _REWORDED,
        "contacts_and_groups.txt: kvctl group delete family (2)": _REWORDED,
        "leases.txt: kvctl lease keep-alive 17 --once": _REWORDED,
        "lookup.txt: kvctl msg ack bob phone --through 1": _REWORDED,
        "members.txt: kvctl member lead 3": _REWORDED,
        'messages.txt: kvctl msg send alice bob "hello" --id m1 (2)': _REWORDED,
        "messages.txt: kvctl msg ack bob phone 2": _REWORDED,
        'messages.txt: kvctl msg nack bob phone 3 --reason "cannot be \\ decrypted"': _REWORDED,
        "messages.txt: kvctl msg nack bob phone 3 3 3 3 3 3 3 3 3 3 3 3 3 3 3 3 3": _REWORDED,
        'messages.txt: kvctl msg nack bob phone 3 --reason "cannot be \\ decrypted" (2)': _REWORDED,
        "upgrade.txt: kvctl upgrade status (2)": _REWORDED,
        'users.txt: kvctl device add alice phone --label "phone"': _REWORDED,
        "users.txt: kvctl session revoke alice": _REWORDED,
    },
}
"""By the group and the name that `test_last_release` reports. A Python test that is listed without
parameters does not run."""

OF_INTERNALS: dict[str, str] = {
    "unit/client/wire/test_leader.py::test_a_leader_of_a_later_term_supersedes_the_one_that_was_found": (
        "is_superseded"
    ),
}
"""Tests that cannot run, as "cli/test_file.py::test_x" or a library's file, each with the private name that
is gone."""

REPLACED: dict[str, str] = {
    "kvctl.files": "kvctl.process.files",
    "kvctl.moving": "kvctl.sharding.moving",
    "kvctl.sources": "kvctl.import_export.sources",
    "from kvctl import deferred": "from kvctl.process import deferred",
    "there was none": "not found",
    "there was no block": "not blocked",
    "keys could be stored": "keys would be stored",
    "the cluster serves": "the cluster is available",
    "lives for ": "renewed for ",
    "nobody leads": "no leader",
    "(sent before)": "(duplicate)",
    "everything through 1 is gone": "no messages remain through sequence number 1",
    "login signs for": "login is trusted for audience",
    '"was there': '"already registered',
    "not open any more": "already closed or replaced",
    "; tokens until": "; revoked tokens issued up to",
}
"""Replacements in the release's Python tests: private modules that they name in strings, and kvctl's text
for people. The tests' other assertions still apply."""


def problems(found: Mapping[str, str], listed: Mapping[str, Correction], version: str) -> list[str]:
    """Returns the differences that are not listed, and the entries that are obsolete or incomplete."""
    news = " ".join((ROOT / "CHANGELOG.md").read_text().partition(f"\n## {version}\n")[0].split())
    return [
        *(f"{name} differs from {version}:\n{text}" for name, text in found.items() if name not in listed),
        *(f"{name} is listed, but does not differ" for name in listed if name not in found),
        *(
            f"{name} needs a reason, and words that the changelog has after {version}"
            for name, (reason, words) in listed.items()
            if not (reason and words and words in news)
        ),
    ]
