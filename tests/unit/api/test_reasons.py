"""The table of reasons, and every page and comment that repeats a part of it."""

from __future__ import annotations

import re
from pathlib import Path

import pytest

from kvraft.api.reasons import Reason, stored_reason
from tests.docs.blocks import PAGES, ROOT
from tools.codegen import errors_page

NUMBERS = {
    "UNKNOWN_CLIENT": 1,
    "STALE_SEQUENCE": 2,
    "TOO_MANY_UNACKNOWLEDGED": 3,
    "LEASE_NOT_FOUND": 4,
    "LEASE_EXISTS": 5,
    "KEY_NOT_FOUND": 10,
    "KEY_HAS_LEASE": 11,
    "NOT_A_COUNTER": 12,
    "COUNTER_OVERFLOW": 13,
    "RANGE_TOO_LARGE": 6,
    "ANSWER_TOO_LARGE": 7,
    "REQUEST_ID_REUSED": 8,
    "TOO_MUCH_WORK": 9,
    "USER_NOT_FOUND": 20,
    "DEVICE_NOT_FOUND": 21,
    "TOO_MANY_DEVICES": 22,
    "LAST_DEVICE": 23,
    "LEASE_EXPIRED": 24,
    "SESSION_OPEN": 25,
    "SESSION_SUPERSEDED": 26,
    "IDENTITY_KEY_MISSING": 27,
    "USER_SUSPENDED": 29,
    "TOO_MANY_PREKEYS": 28,
    "CONTACT_NOT_FOUND": 30,
    "ETAG_MISMATCH": 31,
    "TOO_MANY_CONTACTS": 32,
    "TOO_MANY_BLOCKED": 33,
    "TOO_MANY_SETTINGS": 70,
    "TOO_MANY_REACTIONS": 110,
    "HISTORY_FULL": 111,
    "ERASURE_IN_PROGRESS": 112,
    "GROUP_NOT_FOUND": 40,
    "GROUP_EXISTS": 41,
    "GROUP_FULL": 42,
    "NOT_ADMIN": 43,
    "NOT_MEMBER": 44,
    "LAST_OWNER": 45,
    "MEMBER_NOT_FOUND": 46,
    "TOO_MANY_GROUPS": 47,
    "MESSAGE_ID_REUSED": 50,
    "QUEUE_FULL": 51,
    "SEQ_NOT_GIVEN": 52,
    "TIME_NOT_AHEAD": 53,
    "MESSAGE_NOT_FOUND": 54,
    "DEVICE_LIST_STALE": 55,
    "CONVERSATION_NOT_FOUND": 56,
    "IMPORT_REFUSED": 57,
    "SHARD_MOVED": 100,
    "SHARD_MOVING": 101,
    "OUTBOX_FULL": 102,
    "CELL_CHANGE_REFUSED": 103,
    "PRINCIPAL_NOT_FOUND": 60,
    "ROLE_NOT_FOUND": 61,
    "TOKEN_NOT_FOUND": 62,
    "TOO_MANY_RIGHTS": 63,
    "NO_ADMIN": 64,
    "CALLER_CHANGED": 65,
    "ISSUER_NOT_FOUND": 66,
    "IDEMPOTENCY_KEY_REUSED": 67,
    "ANSWER_ERASED": 68,
    "ISSUER_CONFLICT": 69,
    "INVALID_ARGUMENT": 90,
    "FORBIDDEN": 83,
    "BACKLOG_TOO_LARGE": 160,
    "JOBS_LEASED": 161,
    "CHANNEL_UNSUPPORTED": 200,
    "CHANNEL_BUSY": 201,
    "MEDIA_NOT_FOUND": 150,
    "MEDIA_ID_REUSED": 151,
    "MEDIA_QUOTA_EXCEEDED": 152,
    "MEDIA_UPLOAD_ABORTED": 153,
    "SUBSCRIPTION_NOT_FOUND": 75,
    "TOO_MANY_SUBSCRIPTIONS": 76,
    "MEDIA_REF_MISMATCH": 154,
    "TOO_MANY_MEDIA_REFERENCES": 155,
}
"""What stands on the disks of running clusters. New reasons are added; nothing is ever changed."""


def test_stored_reason_codes_never_change() -> None:
    assert {reason.name: reason.number for reason in Reason if reason.number} == NUMBERS
    assert {name: stored_reason(number).name for name, number in NUMBERS.items()} == dict(
        zip(NUMBERS, NUMBERS, strict=True)
    )


def test_every_failure_of_the_state_machine_can_be_stored() -> None:
    sources = "".join(path.read_text() for path in (ROOT / "kvraft/machine").rglob("*.py"))
    assert set(re.findall(r"\bReason\.([A-Z_]+)", sources)) <= set(NUMBERS)


def test_no_error_reason_is_an_alias_of_another() -> None:
    assert len(Reason) == len(Reason.__members__), "two reasons have the same row, so they are one"


def test_the_page_of_errors_is_current() -> None:
    assert errors_page.PATH.read_text() == errors_page.page(), "run `make docs`"


ROW = re.compile(r"^\| ((?:`[A-Z_]+`(?:, )?)+) \| `([A-Z_]+)` \| \W*(no|unknown)\b", re.MULTILINE)
"""A row of a table of errors: reasons, gRPC code, applied."""
SAID = re.compile(r"\b([A-Z]+(?:_[A-Z]+)*)(?:,| with| and)(?: the)? reason ([A-Z]+(?:_[A-Z]+)*)\b")
"""As in "NOT_FOUND with reason USER_NOT_FOUND"."""


OTHERS = [page for page in PAGES if page != errors_page.PATH]


@pytest.mark.parametrize("page", OTHERS, ids=lambda page: page.name)
def test_documented_error_tables_match_the_code(page: Path) -> None:
    for names, code, applied in ROW.findall(page.read_text()):
        for name in re.findall(r"[A-Z_]+", names):
            assert (name, code, applied) == (name, Reason[name].code, Reason[name].applied)


def test_the_row_pattern_matches_every_reason_in_the_reference() -> None:
    assert len(ROW.findall(errors_page.PATH.read_text())) == len(Reason)


@pytest.mark.parametrize("path", sorted((ROOT / "protos").rglob("*.proto")), ids=lambda path: path.name)
def test_proto_comments_name_the_right_status_codes(path: Path) -> None:
    text = re.sub(r"\s*\n\s*// ?", " ", path.read_text())
    for code, name in SAID.findall(text):
        assert (name, code) == (name, Reason[name].code)
