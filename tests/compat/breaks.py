"""The deliberate breaks of the programs that follow the last release's manual. A release empties the list."""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping

Breaks = Mapping[str, Mapping[str, str]]

BREAKS: Breaks = {
    "`defaults`": {
        "surface": r"^removed: defaults 0\.[89] ",
        "transcripts": r"(?s)^upgrade.txt: kvctl upgrade status.*recommended",
    },
    "`recommended_settings`": {
        "protos": r"StatusResponse.RecommendedSettingsEntry",
        "python": r"client.Status.*_REMOVED recommended_settings",
        "go": r"StatusResponse\)?\.(Get)?RecommendedSettings: removed",
        "json": r"^\[\]\[\]\.recommended_settings: dict$",
        "transcripts": r'(?s)^cluster.txt: kvctl status -o json.*"recommended_settings"',
    },
    "Beyond loopback": {"transcripts": r"\n- .*full access, unless require_auth is set"},
    "history has no default limit": {"transcripts": r"\n- history .* 100,000 messages"},
    "64 MiB": {"transcripts": r"(?s)^moderation.txt: kvctl quota .*(64 MiB|67108864)"},
    "`FEATURE_LEVEL`": {"transcripts": r"\n- .* and the cluster is at 1;"},
    "`badge_excludes_muted`": {"python": r"Push.lease: PARAMETER_CHANGED_DEFAULT badge_excludes_muted"},
    "`per_conversation`": {"transcripts": r'(?s)kvctl push lease.*"unlisted": false.*"unlisted": true'},
    "`login_time_claim`": {"transcripts": r"(?s)^auth.txt: kvctl issuer list.*auth_time"},
    "`--keep-others`": {
        "python": r"(Auth.update_(issuer|principal)|Changes.subscribe): PARAMETER_CHANGED_DEFAULT "
    },
    "`keep_removed_out`": {"go": r"MultiplexRequest_Open\)?\.(Get)?AdmitsLaterTokens: removed"},
    "`.chat.location`": {"protos": r"^kvraft/internal/.*GetLocation"},
    "`removed_rows`": {"transcripts": r"\n- erased \d+ rows; erasure"},
    "the audit log also records": {"transcripts": r"^users.txt: kvctl audit "},
    "`ttl_s`": {"transcripts": r"\n- 1 keys were attached to leases"},
    "`kvctl user audit`": {"surface": r"^removed: command kvctl user audit\b"},
    "`--member`": {"surface": r" kvraft .* --member (VALUE|REPEATED)$|config members$|KVRAFT_MEMBERS$"},
    "`Chat`": {"chat": r"^Chat_input: .*: lostMessages, dismissLostMessages, \w+, \w+, and 2 more\.$"},
    "`AppState.currentState`": {"chat": r"(?s)^(AppState|ConnectOptions)_output: .*currentState"},
}
"""By words of a row in the changelog's table: for each check that finds the break, a regular expression that
occurs in the differences that it reports."""


def is_listed(check: str, difference: str, breaks: Breaks = BREAKS) -> bool:
    return any(re.search(each[check], difference) for each in breaks.values() if check in each)


def problems(check: str, differences: Iterable[str], breaks: Breaks = BREAKS) -> list[str]:
    """Returns the differences that are not listed, and the entries that match none."""
    found, patterns = list(differences), [each[check] for each in breaks.values() if check in each]
    unlisted = [each for each in found if not is_listed(check, each, breaks)]
    obsolete = [each for each in patterns if not any(re.search(each, text) for text in found)]
    return [*unlisted, *(f"{each!r} is listed in breaks.py, but nothing differs" for each in obsolete)]
