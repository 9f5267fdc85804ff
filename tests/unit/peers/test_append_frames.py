"""The codec of the AppendEntries stream agrees with the protobuf runtime."""

from __future__ import annotations

import pytest
from google.protobuf.message import DecodeError
from hypothesis import given
from hypothesis import strategies as st

from kvraft.internal.v1.raft_pb2 import AppendEntriesRequest, AppendEntriesResponse
from kvraft.node.writes.entry_traces import EntryTraces
from kvraft.peers import append_frames
from kvraft.peers.convert import PeerProtocolError
from kvraft.raft.messages import AppendEntries, AppendEntriesAccepted, Heartbeat, HeartbeatResponse
from kvraft.raft.types import Entry, EntryKind, Fault, Fullness, Standing

BETWEEN = {"sender": 1, "target": 2}
UINT32 = st.sampled_from([0, 1, 127, 128, 2**32 - 1])
UINT64 = UINT32 | st.sampled_from([2**62, 2**64 - 1])
UNKNOWN_FIELD = b"\xf8\x07\x01"


class Traces(EntryTraces):
    def __init__(self) -> None:
        self.followed = []

    def follow(self, index, traces) -> None:
        self.followed += [(index, parent) for parent in traces]


def request(frame: bytes, traces: Traces | None = None):
    return append_frames.decode_request(frame, 1, 2, traces or Traces())


def response(frame: bytes):
    return append_frames.decode_response(frame, 1, 2)


@given(
    term=UINT64,
    before=UINT32,
    commit=UINT64,
    contents=st.lists(
        st.tuples(st.sampled_from(EntryKind), st.sampled_from([0, 1, 120, 20_000])), max_size=3
    ),
    traced=st.lists(st.tuples(st.integers(1, 300), st.text(max_size=5)), max_size=2),
)
def test_append(term, before, commit, contents, traced) -> None:
    entries = tuple(
        Entry(index, term, kind, b"x" * size) for index, (kind, size) in enumerate(contents, before + 1)
    )
    numbers = {"prev_log_index": before, "prev_log_term": term, "leader_commit": commit}
    message = AppendEntries(term=term, entries=entries, **numbers, **BETWEEN)
    expected = AppendEntriesRequest(term=term, append=numbers)
    for each in entries:
        kind = f"LOG_ENTRY_KIND_{each.kind.name}"
        expected.append.entries.add(index=each.index, term=each.term, kind=kind, data=each.data)
    for index, parent in traced:
        expected.append.traces.add(index=index, parent=parent)
    frame = expected.SerializeToString()
    assert append_frames.encode_append(message, traced) == frame
    for each in (frame, frame + UNKNOWN_FIELD):
        assert request(each, traces := Traces()) == message
        assert traces.followed == traced


@given(
    term=UINT64,
    fields=st.fixed_dictionaries(
        dict.fromkeys(("commit_index", "round"), UINT64)
        | dict.fromkeys(("delay_ms", "disk_ms", "fastest_disk_ms", "lag_ms"), UINT32)
    ),
)
def test_heartbeat(term, fields) -> None:
    message = Heartbeat(term=term, **fields, **BETWEEN)
    expected = AppendEntriesRequest(term=term, heartbeat=fields)
    assert append_frames.encode_heartbeat(message) == expected.SerializeToString()
    assert request(expected.SerializeToString()) == message
    expected.heartbeat.MergeFromString(UNKNOWN_FIELD)
    expected.envelope.sender_id = 1
    assert request(expected.SerializeToString()) == message


@given(term=UINT64, index=UINT64)
def test_accepted(term, index) -> None:
    message = AppendEntriesAccepted(term=term, match_index=index, **BETWEEN)
    frame = AppendEntriesResponse(term=term, accepted={"match_index": index}).SerializeToString()
    assert append_frames.encode_accepted(message) == frame
    assert response(frame) == response(UNKNOWN_FIELD + frame) == message


@given(
    term=UINT64,
    fields=st.fixed_dictionaries(
        {"round": UINT64, "wall_ms": st.sampled_from([None, 1_700_000_000_000])}
        | {"follows_commits": st.booleans(), "fault": st.sampled_from([None, *Fault])}
        | dict.fromkeys(("delay_ms", "disk_ms", "promise_ms"), UINT32)
    ),
    fullness=st.sampled_from(Fullness),
    diverged=st.booleans(),
)
def test_heartbeat_response(term, fields, fullness, diverged) -> None:
    standing = Standing.DIVERGED if diverged else Standing.MEMBER
    message = HeartbeatResponse(term=term, standing=standing, fullness=fullness, **fields, **BETWEEN)
    name = "FULLNESS_" + fullness.name.replace("ROOMY", "UNSPECIFIED")
    expected = AppendEntriesResponse(
        term=term, heartbeat_ack=fields | {"fullness": name, "diverged": diverged}
    )
    assert append_frames.encode_heartbeat_response(message) == expected.SerializeToString()
    assert response(expected.SerializeToString()) == message
    expected.heartbeat_ack.MergeFromString(UNKNOWN_FIELD)
    assert response(expected.SerializeToString()) == message


@pytest.mark.parametrize(
    ("entry", "problem"),
    [
        ({}, "empty"),
        ({"index": 5, "term": 3, "kind": 9}, "unknown kind"),
        ({"index": 6, "term": 3, "kind": 1}, "cannot follow"),
        ({"index": 5, "term": 1, "kind": 1}, "cannot follow"),
        ({"index": 5, "term": 4, "kind": 1}, "cannot follow"),
    ],
)
def test_an_invalid_entry_is_refused(entry: dict, problem: str) -> None:
    frame = AppendEntriesRequest(term=3, append={"prev_log_index": 4, "prev_log_term": 2, "entries": [entry]})
    with pytest.raises(PeerProtocolError, match=problem):
        request(frame.SerializeToString())


def outcome(decode, frame: bytes):
    try:
        return decode(frame)
    except PeerProtocolError:
        return None


@pytest.mark.parametrize(
    ("decode", "sample"),
    [
        (request, AppendEntriesRequest(term=3, heartbeat={"commit_index": 300, "round": 2})),
        (request, AppendEntriesRequest(term=3, append={"entries": [{"index": 1, "term": 3, "kind": 1}]})),
        (response, AppendEntriesResponse(term=3, accepted={"match_index": 300})),
        (response, AppendEntriesResponse(term=3, heartbeat_ack={"round": 2, "diverged": True})),
    ],
)
def test_a_frame_with_a_changed_byte_means_what_the_runtime_reads(decode, sample) -> None:
    frame = sample.SerializeToString()
    for at in range(len(frame)):
        for changed in (frame[:at], *(frame[:at] + bytes([byte]) + frame[at + 1 :] for byte in range(256))):
            try:
                expected = outcome(decode, type(sample).FromString(changed).SerializeToString())
            except DecodeError:
                expected = None
            assert outcome(decode, changed) == expected, changed
