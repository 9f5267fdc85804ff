"""The frequent frames of the AppendEntries stream, encoded and decoded without protobuf objects.

Each write and each linearizable read sends two of them. With protobuf objects, a cluster needs about 4% more
CPU time for a lone put, and 9% more for a lone read. `convert` handles the other frames. A frequent frame
that is not canonical, such as one with the fields of a later version, is first normalized by the protobuf
runtime.

A frame that no correct node sends raises `PeerProtocolError`, before Raft sees it.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import TypeVar

from google.protobuf.message import DecodeError

from kvraft.api.protowire import Reader, Writer
from kvraft.internal.v1 import raft_pb2
from kvraft.machine import fields
from kvraft.machine.machine import TIME_MS_MAX
from kvraft.node.protocols.divergence import DigestMessage
from kvraft.node.writes.entry_traces import EntryTraces
from kvraft.peers import convert
from kvraft.peers.convert import PeerProtocolError
from kvraft.raft.messages import (
    AppendEntries,
    AppendEntriesAccepted,
    AppendEntriesRefused,
    Heartbeat,
    HeartbeatResponse,
    TimeoutNow,
)
from kvraft.raft.types import Entry, EntryKind, Fault, Fullness, Index, NodeId, Standing, Term

Frame = TypeVar("Frame", raft_pb2.AppendEntriesRequest, raft_pb2.AppendEntriesResponse)

_KIND_TO_PROTO = {
    EntryKind.NOOP: raft_pb2.LOG_ENTRY_KIND_NOOP,
    EntryKind.COMMAND: raft_pb2.LOG_ENTRY_KIND_COMMAND,
    EntryKind.CONFIGURATION: raft_pb2.LOG_ENTRY_KIND_CONFIGURATION,
}
_KIND_FROM_PROTO: dict[int, EntryKind] = {value: kind for kind, value in _KIND_TO_PROTO.items()}
_FULLNESS_TO_PROTO = {
    Fullness.ROOMY: raft_pb2.FULLNESS_UNSPECIFIED,
    Fullness.LOW: raft_pb2.FULLNESS_LOW,
    Fullness.FULL: raft_pb2.FULLNESS_FULL,
    Fullness.SPENT: raft_pb2.FULLNESS_SPENT,
    Fullness.STALLED: raft_pb2.FULLNESS_STALLED,
}
_FULLNESS_FROM_PROTO: dict[int, Fullness] = {value: each for each, value in _FULLNESS_TO_PROTO.items()}
_FAULTS = {fault.value: fault for fault in Fault}
_MEMBER, _DIVERGED, _ROOMY = Standing.MEMBER, Standing.DIVERGED, Fullness.ROOMY
_UINT32_MAX = (1 << 32) - 1
_EMPTY_FIELD_BYTES = 2


# --- the leader's frames ----------------------------------------------------------------------


def encode_append(message: AppendEntries, traces: Iterable[tuple[Index, str]]) -> bytes:
    """Returns an `AppendEntriesRequest`, with the trace parents of its entries."""
    writer = Writer()
    writer.integer(fields.AppendEntriesRequest_Append_prev_log_index, message.prev_log_index)
    writer.integer(fields.AppendEntriesRequest_Append_prev_log_term, message.prev_log_term)
    part = Writer()
    for entry in message.entries:
        part.integer(fields.LogEntry_index, entry.index)
        part.integer(fields.LogEntry_term, entry.term)
        part.integer(fields.LogEntry_kind, _KIND_TO_PROTO[entry.kind])
        if entry.data:
            part.header(fields.LogEntry_data, len(entry.data))
        head = part.take()
        writer.header(fields.AppendEntriesRequest_Append_entries, len(head) + len(entry.data))
        writer.fields(head)
        writer.fields(entry.data)
    writer.integer(fields.AppendEntriesRequest_Append_leader_commit, message.leader_commit)
    for index, parent in traces:
        part.integer(fields.AppendEntriesRequest_Trace_index, index)
        part.text(fields.AppendEntriesRequest_Trace_parent, parent)
        writer.data(fields.AppendEntriesRequest_Append_traces, part.take())
    append = writer.take()
    writer.integer(fields.AppendEntriesRequest_term, message.term)
    writer.data(fields.AppendEntriesRequest_append, append)
    return writer.take()


def encode_heartbeat(message: Heartbeat) -> bytes:
    """Returns an `AppendEntriesRequest`."""
    writer = Writer()
    writer.integer(fields.AppendEntriesRequest_term, message.term)
    start = writer.begin(fields.AppendEntriesRequest_heartbeat)
    writer.integer(fields.AppendEntriesRequest_Heartbeat_commit_index, message.commit_index)
    writer.integer(fields.AppendEntriesRequest_Heartbeat_round, message.round)
    writer.integer(fields.AppendEntriesRequest_Heartbeat_delay_ms, message.delay_ms)
    writer.integer(fields.AppendEntriesRequest_Heartbeat_disk_ms, message.disk_ms)
    writer.integer(fields.AppendEntriesRequest_Heartbeat_fastest_disk_ms, message.fastest_disk_ms)
    writer.integer(fields.AppendEntriesRequest_Heartbeat_lag_ms, message.lag_ms)
    writer.end(start)
    return writer.take()


def decode_request(
    frame: bytes, sender: NodeId, target: NodeId, traces: EntryTraces
) -> AppendEntries | Heartbeat | TimeoutNow | DigestMessage:
    """Decodes an `AppendEntriesRequest`, and passes the trace parents of its entries to `traces`."""
    if (message := _read_request(Reader(frame), sender, target, traces)) is not None:
        return message
    request = _parsed(raft_pb2.AppendEntriesRequest(), frame)
    request.ClearField("envelope")
    message = _read_request(Reader(request.SerializeToString()), sender, target, traces)
    return message or convert.request_from_proto(request, sender, target)


def _read_request(
    reader: Reader, sender: NodeId, target: NodeId, traces: EntryTraces
) -> AppendEntries | Heartbeat | None:
    """Reads a frequent frame. Returns None for another kind, or if the encoding is not canonical."""
    term = Term(reader.integer(fields.AppendEntriesRequest_term))
    if _is_last(reader, fields.AppendEntriesRequest_append):
        return _read_append(reader, sender, target, term, traces)
    if not _is_last(reader, fields.AppendEntriesRequest_heartbeat):
        return None
    heartbeat = Heartbeat(
        sender=sender,
        target=target,
        term=term,
        commit_index=Index(reader.integer(fields.AppendEntriesRequest_Heartbeat_commit_index)),
        round=reader.integer(fields.AppendEntriesRequest_Heartbeat_round),
        delay_ms=reader.integer(fields.AppendEntriesRequest_Heartbeat_delay_ms, _UINT32_MAX),
        disk_ms=reader.integer(fields.AppendEntriesRequest_Heartbeat_disk_ms, _UINT32_MAX),
        fastest_disk_ms=reader.integer(fields.AppendEntriesRequest_Heartbeat_fastest_disk_ms, _UINT32_MAX),
        lag_ms=reader.integer(fields.AppendEntriesRequest_Heartbeat_lag_ms, _UINT32_MAX),
    )
    return heartbeat if reader.at == reader.end else None


def _read_append(
    reader: Reader, sender: NodeId, target: NodeId, term: Term, traces: EntryTraces
) -> AppendEntries | None:
    """Reads the `Append` that the reader has entered, and passes its trace parents to `traces`.

    Returns None, without any effect, if the encoding is not canonical, which shows as bytes that the reader
    leaves unread. Raises PeerProtocolError for invalid entries."""
    prev_index = Index(reader.integer(fields.AppendEntriesRequest_Append_prev_log_index))
    prev_term = Term(reader.integer(fields.AppendEntriesRequest_Append_prev_log_term))
    entries: list[Entry] = []
    while outer := reader.enter(fields.AppendEntriesRequest_Append_entries):
        index, entry_term = Index(reader.integer(fields.LogEntry_index)), reader.integer(fields.LogEntry_term)
        kind, data = reader.integer(fields.LogEntry_kind), reader.data(fields.LogEntry_data)
        if not reader.leave(outer):
            return None
        if kind not in _KIND_FROM_PROTO:
            raise PeerProtocolError(f"entry {index} is of unknown kind {kind}")
        entries.append(Entry(index, Term(entry_term), _KIND_FROM_PROTO[kind], data))
    leader_commit = Index(reader.integer(fields.AppendEntriesRequest_Append_leader_commit))
    traced: list[tuple[Index, bytes]] = []
    while outer := reader.enter(fields.AppendEntriesRequest_Append_traces):
        index = Index(reader.integer(fields.AppendEntriesRequest_Trace_index))
        traced.append((index, reader.data(fields.AppendEntriesRequest_Trace_parent)))
        if not reader.leave(outer):
            return None
    if reader.at != reader.end:
        return None
    _check_order(entries, prev_index, prev_term, term)
    for index, parent in traced:
        traces.follow(index, (parent.decode(errors="replace"),))
    return AppendEntries(
        sender=sender,
        target=target,
        term=term,
        prev_log_index=prev_index,
        prev_log_term=prev_term,
        entries=tuple(entries),
        leader_commit=leader_commit,
    )


def _check_order(entries: list[Entry], prev_index: Index, prev_term: Term, leader_term: Term) -> None:
    """Raises PeerProtocolError if the entries have a gap, or a term that falls or exceeds the leader's."""
    for entry in entries:
        if entry.index != prev_index + 1 or not prev_term <= entry.term <= leader_term:
            raise PeerProtocolError(
                f"entry ({entry.index}, term {entry.term}) cannot follow ({prev_index}, term {prev_term}) "
                f"from a leader of term {leader_term}"
            )
        prev_index, prev_term = entry.index, entry.term


# --- the follower's frames --------------------------------------------------------------------


def encode_accepted(message: AppendEntriesAccepted) -> bytes:
    """Returns an `AppendEntriesResponse`."""
    writer = Writer()
    writer.integer(fields.AppendEntriesResponse_term, message.term)
    start = writer.begin(fields.AppendEntriesResponse_accepted)
    writer.integer(fields.AppendEntriesResponse_Accepted_match_index, message.match_index)
    writer.end(start)
    return writer.take()


def encode_heartbeat_response(message: HeartbeatResponse) -> bytes:
    """Returns an `AppendEntriesResponse`."""
    writer = Writer()
    writer.integer(fields.AppendEntriesResponse_term, message.term)
    start = writer.begin(fields.AppendEntriesResponse_heartbeat_ack)
    writer.integer(fields.AppendEntriesResponse_HeartbeatAck_round, message.round)
    writer.integer(fields.AppendEntriesResponse_HeartbeatAck_wall_ms, message.wall_ms or 0)
    writer.integer(fields.AppendEntriesResponse_HeartbeatAck_follows_commits, message.follows_commits)
    writer.integer(fields.AppendEntriesResponse_HeartbeatAck_diverged, message.standing is not _MEMBER)
    writer.integer(fields.AppendEntriesResponse_HeartbeatAck_fullness, _FULLNESS_TO_PROTO[message.fullness])
    writer.integer(fields.AppendEntriesResponse_HeartbeatAck_fault, message.fault or 0)
    writer.integer(fields.AppendEntriesResponse_HeartbeatAck_delay_ms, message.delay_ms)
    writer.integer(fields.AppendEntriesResponse_HeartbeatAck_promise_ms, message.promise_ms)
    writer.integer(fields.AppendEntriesResponse_HeartbeatAck_disk_ms, message.disk_ms)
    writer.end(start)
    return writer.take()


def decode_response(
    frame: bytes, sender: NodeId, target: NodeId
) -> AppendEntriesAccepted | HeartbeatResponse | AppendEntriesRefused | DigestMessage:
    """Decodes an `AppendEntriesResponse`."""
    if (message := _read_response(Reader(frame), sender, target)) is not None:
        return message
    response = _parsed(raft_pb2.AppendEntriesResponse(), frame)
    message = _read_response(Reader(response.SerializeToString()), sender, target)
    return message or convert.response_from_proto(response, sender, target)


def _read_response(
    reader: Reader, sender: NodeId, target: NodeId
) -> AppendEntriesAccepted | HeartbeatResponse | None:
    """Reads a frequent frame. Returns None for another kind, or if the encoding is not canonical."""
    term = Term(reader.integer(fields.AppendEntriesResponse_term))
    if _is_last(reader, fields.AppendEntriesResponse_accepted):
        match_index = Index(reader.integer(fields.AppendEntriesResponse_Accepted_match_index))
        accepted = AppendEntriesAccepted(sender=sender, target=target, term=term, match_index=match_index)
        return accepted if reader.at == reader.end else None
    if not _is_last(reader, fields.AppendEntriesResponse_heartbeat_ack):
        return None
    number = reader.integer(fields.AppendEntriesResponse_HeartbeatAck_round)
    wall_ms = reader.integer(fields.AppendEntriesResponse_HeartbeatAck_wall_ms)
    follows_commits = reader.integer(fields.AppendEntriesResponse_HeartbeatAck_follows_commits, 1)
    is_diverged = reader.integer(fields.AppendEntriesResponse_HeartbeatAck_diverged, 1)
    fullness = reader.integer(fields.AppendEntriesResponse_HeartbeatAck_fullness)
    fault = reader.integer(fields.AppendEntriesResponse_HeartbeatAck_fault, _UINT32_MAX)
    delay_ms = reader.integer(fields.AppendEntriesResponse_HeartbeatAck_delay_ms, _UINT32_MAX)
    promise_ms = reader.integer(fields.AppendEntriesResponse_HeartbeatAck_promise_ms, _UINT32_MAX)
    disk_ms = reader.integer(fields.AppendEntriesResponse_HeartbeatAck_disk_ms, _UINT32_MAX)
    if reader.at != reader.end:
        return None
    if wall_ms > TIME_MS_MAX:
        raise PeerProtocolError(f"invalid clock value: {wall_ms} ms since the Unix epoch")
    return HeartbeatResponse(
        sender=sender,
        target=target,
        term=term,
        round=number,
        standing=_DIVERGED if is_diverged else _MEMBER,
        promise_ms=promise_ms,
        wall_ms=wall_ms if wall_ms else None,
        follows_commits=follows_commits != 0,
        fullness=_FULLNESS_FROM_PROTO.get(fullness, _ROOMY),
        fault=_FAULTS.get(fault),
        delay_ms=delay_ms,
        disk_ms=disk_ms,
    )


# --- both -------------------------------------------------------------------------------------


def _is_last(reader: Reader, number: int) -> bool:
    """Descends into a message field, which may be empty, if it comes next. Returns whether it ends the
    frame."""
    start, end = reader.at, len(reader.encoded)
    if reader.enter(number):
        if reader.end == end:
            return True
        reader.leave(end)
    elif end - start == _EMPTY_FIELD_BYTES:
        reader.skip(number)
        return reader.at == end
    return False


def _parsed(message: Frame, frame: bytes) -> Frame:
    """Returns the message with the known fields of a frame."""
    try:
        message.ParseFromString(frame)
    except DecodeError:
        raise PeerProtocolError("a frame of the AppendEntries stream cannot be decoded") from None
    message.DiscardUnknownFields()
    return message
