"""What nodes say to each other, one of each, and as it was written by earlier versions."""

from __future__ import annotations

import json
from collections.abc import Callable
from dataclasses import replace
from typing import Any

from google.protobuf.message import Message

from kvraft.api.reasons import Reason
from kvraft.internal.v1 import raft_pb2
from kvraft.node.protocols.divergence import DigestAnswer, DigestQuestion, DivergenceFound
from kvraft.node.protocols.forwarding import (
    Changed,
    ForwardedChange,
    ForwardedGroup,
    ForwardedRead,
    GroupRefused,
    ReadIndexAnswer,
    ReadRefused,
)
from kvraft.node.protocols.mismatches import Ruling, ScanResult, Verdict
from kvraft.node.writes.entry_traces import EntryTraces
from kvraft.peers import append_frames, convert
from kvraft.raft.configuration import Build, Configuration, Member
from kvraft.raft.messages import (
    AppendEntries,
    AppendEntriesAccepted,
    AppendEntriesRefused,
    Heartbeat,
    HeartbeatResponse,
    RequestVote,
    TimeoutNow,
)
from kvraft.raft.types import Entry, EntryKind, Fault, Fullness, Index, NodeId, Standing, Term
from kvraft.v1 import cluster_pb2

_SENDER, _TARGET = NodeId(1), NodeId(2)
_BETWEEN: dict[str, Any] = {"sender": _SENDER, "target": _TARGET, "term": Term(7)}
_MEMBER = Member(
    node_id=_SENDER,
    is_voter=True,
    incarnation=5,
    client_address="10.0.0.1:7001",
    peer_address="10.0.0.1:7002",
    labels=(("zone", "b"),),
    build=Build("0.1.0", 1, 1),
)


def to_proto(message: Any) -> Message:
    """Returns the frame that a node sends for a message of the AppendEntries stream."""
    request, response = raft_pb2.AppendEntriesRequest.FromString, raft_pb2.AppendEntriesResponse.FromString
    match message:
        case AppendEntries():
            return request(append_frames.encode_append(message, ()))
        case Heartbeat():
            return request(append_frames.encode_heartbeat(message))
        case TimeoutNow():
            return convert.timeout_now_to_proto(message)
        case AppendEntriesAccepted():
            return response(append_frames.encode_accepted(message))
        case HeartbeatResponse():
            return response(append_frames.encode_heartbeat_response(message))
        case AppendEntriesRefused():
            return convert.refusal_to_proto(message)
        case _:
            return convert.digest_to_proto(message)


def _request_again(frame: Any) -> Message:
    return to_proto(append_frames.decode_request(frame.SerializeToString(), _SENDER, _TARGET, EntryTraces()))


def _response_again(frame: Any) -> Message:
    return to_proto(append_frames.decode_response(frame.SerializeToString(), _SENDER, _TARGET))


AGAIN: dict[type[Message], Callable[[Any], Message]] = {
    raft_pb2.RequestVoteRequest: lambda frame: convert.vote_to_proto(
        convert.vote_from_proto(frame), frame.envelope
    ),
    raft_pb2.AppendEntriesRequest: _request_again,
    raft_pb2.AppendEntriesResponse: _response_again,
    raft_pb2.ForwardRequest: lambda frame: convert.forward_to_proto(convert.forward_from_proto(frame)),
    raft_pb2.ForwardResponse: lambda frame: convert.answer_to_proto(convert.answer_from_proto(frame)),
}
"""A frame as it is when it was understood and is said again."""


def frames() -> list[Message]:
    """Returns one of each."""
    entries = tuple(Entry(Index(index), Term(7), kind, b"data") for index, kind in enumerate(EntryKind, 9))
    envelope = raft_pb2.Envelope(cluster_id=3, sender_id=_SENDER, target_id=_TARGET, sender_incarnation=5)
    vote = RequestVote(last_log_index=Index(8), last_log_term=Term(6), pre_vote=True, **_BETWEEN)
    append = AppendEntries(
        prev_log_index=Index(8), prev_log_term=Term(6), entries=entries, leader_commit=Index(4), **_BETWEEN
    )
    refused = AppendEntriesRefused(
        rejected_index=Index(8), hint_index=Index(5), hint_term=Term(4), **_BETWEEN
    )
    heartbeat = Heartbeat(
        commit_index=Index(8), round=3, delay_ms=10, disk_ms=30, fastest_disk_ms=5, lag_ms=7, **_BETWEEN
    )
    alive = HeartbeatResponse(
        round=3,
        wall_ms=1_000,
        standing=Standing.DIVERGED,
        follows_commits=True,
        fullness=Fullness.FULL,
        promise_ms=500,
        fault=Fault.BEHIND,
        delay_ms=20,
        disk_ms=40,
        **_BETWEEN,
    )
    group = ForwardedGroup(group_id=1, term=Term(7), grows_state=True, commands=(b"one", b"two"))
    removal = cluster_pb2.RemoveMemberRequest(member_id=2)
    return [
        convert.vote_to_proto(vote, envelope),
        convert.vote_to_proto(replace(vote, log_base=(Index(2), Term(1))), envelope),
        *map(
            to_proto,
            (append, heartbeat, TimeoutNow(**_BETWEEN)),
        ),
        *map(convert.digest_to_proto, (DigestQuestion(Index(8)), DivergenceFound(Index(8), 99))),
        *map(
            to_proto,
            (AppendEntriesAccepted(match_index=Index(8), **_BETWEEN), refused, alive),
        ),
        convert.digest_to_proto(DigestAnswer(Index(8), 99)),
        convert.digest_to_proto(DigestAnswer(Index(8), 99, ScanResult(Index(6), 2**64 - 1))),
        *(
            convert.digest_to_proto(DigestQuestion(Index(8), Ruling(verdict=each, scan_index=Index(6))))
            for each in Verdict
        ),
        *map(
            convert.forward_to_proto,
            (group, ForwardedRead(read_id=1), ForwardedChange(change_id=1, request=removal)),
        ),
        *map(
            convert.answer_to_proto,
            (
                GroupRefused(group_id=1, reason=Reason.NO_SPACE, full_voter=_TARGET),
                ReadIndexAnswer(read_id=1, index=Index(8)),
                ReadRefused(read_id=1),
                Changed(change_id=1, outcome=Configuration((_MEMBER,), _SENDER, level=1)),
            ),
        ),
    ]


def written() -> str:
    """Returns them as they are kept: the type, and the bytes as hexadecimal digits."""
    kept = [[type(frame).__name__, frame.SerializeToString(deterministic=True).hex()] for frame in frames()]
    return json.dumps(kept, indent=1) + "\n"


def read(text: str) -> list[Message]:
    """Returns the frames that were kept."""
    return [getattr(raft_pb2, name).FromString(bytes.fromhex(digits)) for name, digits in json.loads(text)]
