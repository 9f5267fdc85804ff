"""Rows of a fixed layout hold all that their limits let in."""

from __future__ import annotations

from dataclasses import fields

import pytest

from kvraft.api import limits
from kvraft.machine.answers import decode_answer, encode_answer, user_data_revision
from kvraft.machine.results import PLAIN_PUT, Answer, ListResult
from kvraft.machine.send_result import accepted
from kvraft.machine.users.queues.queue_rows import EntryRow, QueueRow, failures_of
from kvraft.rpc.users.messages.message_requests import COLLAPSE_KEY_BYTES_MAX
from kvraft.v1 import message_pb2
from tests.unit.machine.users.user_store import service_view

USER, DEVICE = "ü" * (limits.USER_ID_BYTES_MAX // 2), "d" * limits.DEVICE_ID_BYTES_MAX
BOUNDED = {
    "live",
    "live_bytes",
    "scheduled",
    "scheduled_bytes",
    "dead_letters",
    "dead_bytes",
    "attempts",
    "indexed",
    "jobs",
    "job_bytes",
}


@pytest.mark.parametrize("name", [field.name for field in fields(QueueRow)])
def test_queue_row_round_trips_every_counter(name: str) -> None:
    for count in (1, 256, limits.QUEUE_BYTES_MAX if name in BOUNDED else limits.NUMBER_MAX):
        row = QueueRow(**{name: count})
        assert QueueRow.decode(row.encode()) == row


def test_largest_queue_entry_round_trips() -> None:
    most, key, reason = limits.NUMBER_MAX, "\0" * COLLAPSE_KEY_BYTES_MAX, "r" * limits.NACK_REASON_BYTES_MAX
    numbers = limits.QUEUE_BYTES_MAX, most, most - 1, most - 2, True, False, most - 3, most - 4, 20
    entry = EntryRow(*numbers, USER, key, reason, b"\0message\0")
    assert EntryRow.decode(entry.encode()) == entry
    assert failures_of(entry.encode()) == 0


def test_an_entry_with_failures_keeps_its_locator() -> None:
    entry = EntryRow(300, 7, 1_000, 2_000, False, locator=9, failures=19)
    assert (EntryRow.decode(entry.encode()), failures_of(entry.encode())) == (entry, 19)


def test_send_response_is_stored_until_an_erasure() -> None:
    result = accepted(message_pb2.SEND_OUTCOME_QUEUED, 8, 1_500, 1)
    result.add_device("phone", limits.NUMBER_MAX)
    result.add_device(DEVICE, None, USER)
    told = service_view(result.as_duplicate(), "bob")
    assert (told.duplicate, told.header.revision, told.accept_time.ToMilliseconds()) == (True, 8, 1_500)
    assert list(told.device_results) == [
        message_pb2.DeviceResult(user_id="bob", device_id="phone", seq=limits.NUMBER_MAX),
        message_pb2.DeviceResult(user_id=USER, device_id=DEVICE, queue_full=True),
    ]
    among_puts = ListResult((Answer(7, PLAIN_PUT), Answer(7, result), Answer(8, PLAIN_PUT)))
    for answer in (Answer(8, result), Answer(8, among_puts)):
        assert decode_answer(encode_answer(answer)) == answer
        assert user_data_revision(encode_answer(answer), before=9) == 8


def test_the_short_form_of_a_queue_row_is_a_prefix_of_the_full_form() -> None:
    counters = (1 << 40, 1_790_000_000_000, 3, 1 << 20, 5, 6)
    short, full = QueueRow(*counters).encode(), QueueRow(*counters, skipped=1).encode()
    assert short == full[:40].rstrip(b"\0")
    assert QueueRow.decode(short) == QueueRow(*counters)
