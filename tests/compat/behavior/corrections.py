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
    "kvctl": {
        "cli.test_contact_group.test_a_contact_from_its_creation_to_its_end": _REWORDED,
        "cli.test_contact_group.test_blocks": _REWORDED,
        "cli.test_contact_group.test_a_group_from_its_creation_to_its_end": _REWORDED,
        "cli.test_export_import.test_a_round_trip_is_exact": _REWORDED,
        "cli.test_health.test_a_cluster_that_serves_is_healthy": _REWORDED,
        "cli.test_health.test_a_node_that_is_down_is_told_and_minded_by_status_alone": _REWORDED,
        "cli.test_lease.test_a_lease_from_its_grant_to_its_end": _REWORDED,
        "cli.test_lease.test_keep_alive_continues_until_the_lease_ends": _REWORDED,
        "cli.test_lease.test_a_leader_leads_until_it_is_interrupted": _REWORDED,
        "cli.test_msg.test_send_and_receive_like_a_chat": _REWORDED,
        "cli.test_msg.test_pull_and_ack": _REWORDED,
        "cli.test_msg.test_an_outcome_that_is_unknown_names_the_id_to_send_again": _REWORDED,
        "cli.test_repeated_options.test_every_audience_is_kept": _REWORDED,
        "cli.test_session.test_devices": _REWORDED,
        "cli.test_session.test_a_session_from_its_opening_to_its_end": _REWORDED,
        "cli.test_status.test_health_succeeds_if_only_the_status_query_is_forbidden": _REWORDED,
    },
    "nodes": {
        "cluster.test_client_streams.test_kvctl_sends_and_downloads_a_file": _REWORDED,
    },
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

MOVED: dict[str, str] = {
    "kvctl.files": "kvctl.process.files",
    "kvctl.moving": "kvctl.sharding.moving",
    "kvctl.sources": "kvctl.import_export.sources",
    "from kvctl import deferred": "from kvctl.process import deferred",
}
"""Replacements in the release's Python tests, for private modules that they name in strings."""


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
