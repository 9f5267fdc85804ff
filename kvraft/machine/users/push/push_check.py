"""Invariant checks of push tokens and the push feed."""

from __future__ import annotations

from collections.abc import Iterator

from kvraft.internal.v1 import row_pb2
from kvraft.machine.users.core.invariants import (
    DANGLING_REFERENCE,
    MISPLACED_INDEX,
    Report,
    queue_subject,
    read_row,
)
from kvraft.machine.users.core.rows import has_device
from kvraft.machine.users.push import token_claims
from kvraft.machine.users.queues import push_feed, queues


def check_token(report: Report, row_key: bytes, encoded: bytes) -> None:
    """Checks the `PushRow` of a device against its session and its queue."""
    user_id, device_id = push_feed.ids_of(row_key)
    state, subject, row = report.state, queue_subject(user_id, device_id), row_pb2.PushRow.FromString(encoded)
    if not has_device(state, user_id, device_id):
        report.found(DANGLING_REFERENCE, subject, "has a push token, but is not registered")
        return
    if not push_feed.has_token(row):
        if row.create_ms or queues.find(state, user_id, device_id).push:
            report.found(MISPLACED_INDEX, subject, "has no push token, but is in the push feed")
        return
    for kind in () if report.has_delays else push_feed.KINDS:
        held = token_claims.of(row, user_id, device_id, kind)
        stored = read_row(token_claims.Claim.FromString, state.get(token_claims.key(held.token)))
        if held.version and stored != held:
            report.found(MISPLACED_INDEX, subject, "has a push token that is not claimed for it")
    is_online = push_feed.is_reachable(state, user_id, device_id, row)
    newest_seq = push_feed.newest_seq(state, user_id, device_id)
    if row.create_ms and (is_online or not (newest_seq or row.HasField("notifications"))):
        report.found(MISPLACED_INDEX, subject, "has a push entry, but is online or has no messages")
    if not row.create_ms and not is_online and newest_seq > row.notified_seq:
        report.found(MISPLACED_INDEX, subject, f"is offline with message {newest_seq}, but has no push entry")
    expected = push_feed.ONLINE if is_online else push_feed.PENDING if row.create_ms else push_feed.IDLE
    if queues.find(state, user_id, device_id).push != expected:
        report.found(MISPLACED_INDEX, subject, "its queue records a different push state")
    if row.create_ms and not row.ready_ms and not row.return_ms:
        report.found(MISPLACED_INDEX, subject, "its push entry is neither in the feed nor leased")


def check_ready(report: Report) -> Iterator[None]:
    """Checks the index of entries that can be leased, pausing at each row."""
    for ready_ms, user_id, device_id in push_feed.ready(report.state):
        yield
        row = read_row(row_pb2.PushRow.FromString, report.state.get(push_feed.token_key(user_id, device_id)))
        if row is None or row.ready_ms != ready_ms:
            report.found(
                MISPLACED_INDEX, queue_subject(user_id, device_id), "is in the push feed without an entry"
            )
