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


def _conflict(setting: str) -> Correction:
    return Correction("0.7.0 had another policy. Today's test has the setting that keeps this one.", setting)


_ALL_MEMBERS, _STRICT = _conflict("`report_all_members`"), _conflict("`strict_etcd_compaction`")
_UNUSED_TOKENS = _conflict("`silence_unused_tokens`")
_WRITABLE = Correction("It reads a line of the unit. The node can still write there.", "`ReadWritePaths`")

CORRECTIONS: dict[str, dict[str, Correction]] = {
    "kvctl": {
        "unit.cli.test_single_endpoint.test_an_alarm_of_another_member_is_reported": _ALL_MEMBERS,
        "unit.cli.test_single_endpoint."
        "test_the_json_of_status_lists_other_members_only_on_request": _ALL_MEMBERS,
        "unit.cli.test_failures.test_the_manual_names_every_exit_code": Correction(
            "The released manual lacks a code that only a new option returns.", "`kvctl lock --wait SECONDS`"
        ),
    },
    "servers": {
        f"cluster.development.test_dev_defaults.{test}": Correction(
            "The list of missing recommendations has one of this release.", "`confirm_damage`"
        )
        for test in (
            "test_a_secured_sharded_cluster_lacks_only_backups",
            "test_defaults_prune_queues_only_in_a_new_cluster_and_need_no_auth",
        )
    },
    "services": {
        "unit.config.test_defaults.test_a_check_names_what_is_missing_with_and_without_defaults": Correction(
            "The advice is text for people, and names the new settings and release.", '`defaults = "0.9"`'
        ),
        "unit.config.test_defaults.test_explicit_node_settings_win_from_every_source": Correction(
            "The advice is text for people, and names a new setting.", "`confirm_damage`"
        ),
        "unit.config.test_defaults.test_a_hook_counts_as_require_auth": Correction(
            "The advice is text for people, and names a new setting.", "`queue_by_timeout`"
        ),
        "unit.commands.test_init.test_the_unit_may_write_to_the_media_store": _WRITABLE,
        "unit.commands.test_init.test_the_unit_may_write_to_the_backup_directory": _WRITABLE,
        "unit.commands.test_init.test_an_added_node_can_reach_the_stores_of_the_others": _WRITABLE,
        "unit.etcd.test_compaction.test_no_read_returns_a_compacted_revision": _STRICT,
        "unit.etcd.test_compaction."
        "test_a_compaction_needs_write_access_to_all_keys_and_binds_every_reader": _STRICT,
        "unit.gateway.test_hook.test_event_id_is_the_same_only_in_retries": Correction(
            "It takes equal requests without a request ID for retries.", "shared a `webhook-id`"
        ),
        "unit.rpc.auth.test_auth_alarms."
        "test_an_expired_token_warns_only_while_it_is_presented": _UNUSED_TOKENS,
        "unit.rpc.auth.test_auth_alarms.test_a_token_is_announced_before_it_expires": _UNUSED_TOKENS,
    },
}
"""By the group and the name that `test_last_release` reports. A Python test that is listed without
parameters does not run."""

EARLIER_CORRECTIONS: dict[str, dict[str, dict[str, Correction]]] = {
    "0.7.0": {
        "client": {
            "unit.client.wire.test_method."
            "test_client_methods_match_the_api_paths_and_response_types": Correction(
                "It lists the RPCs that the library does not call, and the etcd proxy has a new one.",
                "(`CompactRevisions`)",
            ),
        },
        "services": {
            f"unit.commands.test_init.{test}": Correction(
                "It reads keys from the files of a new deployment, which has the same settings.",
                "`kvraft init` writes `defaults` instead of separate keys",
            )
            for test in (
                "test_nodes_on_one_machine_have_a_valid_secured_configuration",
                "test_a_public_gateway_has_limits_and_listens_on_ipv6_too",
                "test_added_push_worker_is_installed_with_the_same_provider_keys",
            )
        },
    },
}
"""The same for an earlier release, whose tests run in the release gate. `CORRECTIONS` applies too."""

CONTRADICTED: dict[str, str] = {}
"""For words of a "Changed" entry that is not opt-in: the words of the last release's manual that the former
result contradicted."""

OF_INTERNALS: dict[str, str] = {
    "unit/config/test_settings.py::test_every_setting_but_the_node_identity_has_a_default": (
        "ServerConfig without `recommendations`"
    ),
    **{
        f"unit/gateway/test_hook.py::{test}": "Webhook.ask without `place`"
        for test in (
            "test_only_the_first_requests_and_scheduled_messages_wait_for_an_outage",
            "test_recovered_back_end_is_obeyed_without_a_request_to_notice_it",
            "test_content_that_stalls_the_handler_lets_no_other_content_pass",
            "test_released_fail_open_waits_for_every_timeout_and_sends_no_probe",
        )
    },
    "cluster/development/test_installation.py::test_make_demo_installs_no_development_tools": (
        "the release's own repository, which it clones"
    ),
    # Go compiles a package's tests together.
    **{
        f"{file}_test.go": "`nodes.given` and `inbox.take`"
        for file in ("connecting", "example", "kvraft", "long_polls", "pipeline")
    },
    "FeedTest.java": "`Feed.give`",
}
"""Tests that cannot run, as "unit/cli/test_file.py::test_x" or a library's file, each with the private name
that is gone."""

_NEVER_FULL = '    raise AssertionError("the disk never becomes full")'
REPLACED: dict[str, str] = {
    'values["workers"]\n': 'values["workers"], values["check"]\n',
    '"kvctl.process.files.os.fsync"': '"os.fsync"',
    '"make install" in ran.stderr': '"make quickstart" in ran.stderr',
    # A larger sample, with a lower rate: two chance events in 40 clients failed the test.
    "range(20):\n    asyncio.run(leave_a_stream": "range(200):\n    asyncio.run(leave_a_stream",
    'errors.count("Traceback") <= 2,': 'errors.count("Traceback") <= 12,',
    _NEVER_FULL: f"        await asyncio.sleep(0.008)\n{_NEVER_FULL}",
}
"""Replacements in the release's Python tests: private names that they have in strings, kvctl's text for
people, and a write rate that depended on the machine. The tests' other assertions still apply."""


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
