"""Between the algorithm's messages and their protobuf form.

A peer's messages are validated here, before Raft sees them. One that no correct node sends raises
`PeerProtocolError`.
"""

from __future__ import annotations

from dataclasses import asdict

from kvraft.api.errors import RequestError
from kvraft.api.reasons import Reason
from kvraft.internal.v1 import raft_pb2
from kvraft.node.protocols.divergence import DigestAnswer, DigestMessage, DigestQuestion, DivergenceFound
from kvraft.node.protocols.forwarding import (
    Changed,
    ForwardAnswer,
    ForwardedChange,
    ForwardedGroup,
    ForwardedRead,
    ForwardRequest,
    GroupRefused,
    ReadIndexAnswer,
    ReadRefused,
)
from kvraft.node.protocols.mismatches import Ruling, ScanResult, Verdict
from kvraft.raft.configuration import Build, Configuration
from kvraft.raft.messages import (
    AppendEntriesRefused,
    RequestVote,
    RequestVoteResponse,
    TimeoutNow,
)
from kvraft.raft.types import Index, NodeId, Term
from kvraft.v1 import cluster_pb2

_REASON_TO_PROTO = {
    Reason.NO_LEADER: raft_pb2.REFUSAL_REASON_NOT_LEADER,
    Reason.OVERLOADED: raft_pb2.REFUSAL_REASON_OVERLOADED,
    Reason.NO_SPACE: raft_pb2.REFUSAL_REASON_NO_SPACE,
    Reason.INVALID_ARGUMENT: raft_pb2.REFUSAL_REASON_INVALID,
}
_REASON_FROM_PROTO = {value: reason for reason, value in _REASON_TO_PROTO.items()}
_VERDICTS = {verdict.value: verdict for verdict in Verdict}


VERSION_BYTES_MAX = 64


class PeerProtocolError(Exception):
    """A peer sent what no correct node sends; the message was refused."""


def build_to_proto(build: Build) -> raft_pb2.Build:
    return raft_pb2.Build(version=build.version, level_min=build.level_min, level_max=build.level_max)


def build_from_proto(build: raft_pb2.Build) -> Build:
    if not 0 < build.level_min <= build.level_max or len(build.version.encode()) > VERSION_BYTES_MAX:
        raise PeerProtocolError(f"invalid version: {str(build)[:200]}")
    return Build(build.version, build.level_min, build.level_max)


def vote_to_proto(message: RequestVote, envelope: raft_pb2.Envelope) -> raft_pb2.RequestVoteRequest:
    base_index, base_term = message.log_base or (None, None)
    return raft_pb2.RequestVoteRequest(
        envelope=envelope,
        term=message.term,
        last_log_index=message.last_log_index,
        last_log_term=message.last_log_term,
        pre_vote=message.pre_vote,
        leadership_transfer=message.leadership_transfer,
        log_base_index=base_index,
        log_base_term=base_term,
    )


def vote_from_proto(request: raft_pb2.RequestVoteRequest) -> RequestVote:
    log_base = Index(request.log_base_index), Term(request.log_base_term)
    return RequestVote(
        sender=NodeId(request.envelope.sender_id),
        target=NodeId(request.envelope.target_id),
        term=Term(request.term),
        last_log_index=Index(request.last_log_index),
        last_log_term=Term(request.last_log_term),
        pre_vote=request.pre_vote,
        leadership_transfer=request.leadership_transfer,
        log_base=log_base if request.HasField("log_base_index") else None,
    )


def vote_response_to_proto(message: RequestVoteResponse) -> raft_pb2.RequestVoteResponse:
    return raft_pb2.RequestVoteResponse(
        term=message.term, vote_granted=message.granted, cannot_take_over=not message.is_successor
    )


def vote_response_from_proto(
    response: raft_pb2.RequestVoteResponse, request: RequestVote
) -> RequestVoteResponse:
    return RequestVoteResponse(
        sender=request.target,
        target=request.sender,
        term=Term(response.term),
        granted=response.vote_granted,
        pre_vote=request.pre_vote,
        is_successor=not response.cannot_take_over,
    )


def timeout_now_to_proto(message: TimeoutNow) -> raft_pb2.AppendEntriesRequest:
    return raft_pb2.AppendEntriesRequest(term=message.term, timeout_now={})


def refusal_to_proto(message: AppendEntriesRefused) -> raft_pb2.AppendEntriesResponse:
    return raft_pb2.AppendEntriesResponse(
        term=message.term,
        refused=raft_pb2.AppendEntriesResponse.Refused(
            rejected_index=message.rejected_index, hint_index=message.hint_index, hint_term=message.hint_term
        ),
    )


def digest_to_proto(
    message: DigestMessage,
) -> raft_pb2.AppendEntriesRequest | raft_pb2.AppendEntriesResponse:
    request, response = raft_pb2.AppendEntriesRequest, raft_pb2.AppendEntriesResponse
    match message:
        case DigestQuestion(index=index, ruling=ruling):
            fields = None if ruling is None else asdict(ruling)
            return request(digest_question=request.DigestQuestion(applied_index=index, ruling=fields))
        case DivergenceFound(index=index, digest=digest):
            return request(divergence_found=request.DivergenceFound(applied_index=index, digest=digest))
        case DigestAnswer(index=index, digest=digest, scan=scan):
            return response(
                state_digest=response.StateDigest(
                    applied_index=index, digest=digest, scan_index=scan.index, scan_offset=scan.offset
                )
            )


def request_from_proto(
    frame: raft_pb2.AppendEntriesRequest, sender: NodeId, target: NodeId
) -> TimeoutNow | DigestMessage:
    """Converts one of the leader's frames that `append_frames` does not read."""
    match frame.WhichOneof("frame"):
        case "timeout_now":
            return TimeoutNow(sender=sender, target=target, term=Term(frame.term))
        case "digest_question":
            question = frame.digest_question
            ruling = Ruling(
                verdict=_VERDICTS.get(question.ruling.verdict, Verdict.WAIT),
                scan_index=Index(question.ruling.scan_index),
            )
            return DigestQuestion(
                Index(question.applied_index), ruling if question.HasField("ruling") else None
            )
        case "divergence_found":
            found = frame.divergence_found
            return DivergenceFound(Index(found.applied_index), found.digest)
        case "append":
            raise PeerProtocolError("an entry or a trace is empty")
        case _:
            raise PeerProtocolError("unknown kind of AppendEntries frame")


def response_from_proto(
    frame: raft_pb2.AppendEntriesResponse, sender: NodeId, target: NodeId
) -> AppendEntriesRefused | DigestMessage:
    """Converts one of the follower's frames that `append_frames` does not read."""
    match frame.WhichOneof("frame"):
        case "refused":
            return AppendEntriesRefused(
                sender=sender,
                target=target,
                term=Term(frame.term),
                rejected_index=Index(frame.refused.rejected_index),
                hint_index=Index(frame.refused.hint_index),
                hint_term=Term(frame.refused.hint_term),
            )
        case "state_digest":
            answer = frame.state_digest
            scan = ScanResult(Index(answer.scan_index), answer.scan_offset)
            return DigestAnswer(Index(answer.applied_index), answer.digest, scan)
        case _:
            raise PeerProtocolError("unknown kind of AppendEntries response")


_CHANGES = {
    cluster_pb2.AddMemberRequest: "add",
    cluster_pb2.UpdateMemberRequest: "update",
    cluster_pb2.PromoteMemberRequest: "promote",
    cluster_pb2.ReseedMemberRequest: "reseed",
    cluster_pb2.RemoveMemberRequest: "remove",
    cluster_pb2.TransferLeadershipRequest: "transfer",
    cluster_pb2.FinalizeUpgradeRequest: "finalize_upgrade",
}


def _outcome(changed: raft_pb2.ForwardResponse.Changed) -> Configuration | RequestError:
    if changed.reason:
        return RequestError.of(Reason.__members__.get(changed.reason, Reason.INTERNAL))
    try:
        return Configuration.decode(changed.configuration)
    except ValueError as error:
        raise PeerProtocolError(f"invalid membership: {error}") from error


def forward_to_proto(request: ForwardRequest) -> raft_pb2.ForwardRequest:
    match request:
        case ForwardedGroup():
            return raft_pb2.ForwardRequest(
                group=raft_pb2.ForwardRequest.Group(
                    group_id=request.group_id,
                    term=request.term,
                    grows_state=request.grows_state,
                    commands=request.commands,
                    trace_parents=request.traces,
                )
            )
        case ForwardedRead():
            return raft_pb2.ForwardRequest(read=raft_pb2.ForwardRequest.Read(read_id=request.read_id))
        case ForwardedChange():
            change = raft_pb2.ForwardRequest.Change(change_id=request.change_id)
            getattr(change, _CHANGES[type(request.request)]).CopyFrom(request.request)
            return raft_pb2.ForwardRequest(change=change)


def forward_from_proto(request: raft_pb2.ForwardRequest) -> ForwardRequest:
    match request.WhichOneof("frame"):
        case "group":
            group = request.group
            return ForwardedGroup(
                group_id=group.group_id,
                term=Term(group.term),
                grows_state=group.grows_state,
                commands=tuple(group.commands),
                traces=tuple(group.trace_parents),
            )
        case "read":
            return ForwardedRead(read_id=request.read.read_id)
        case "change" if kind := request.change.WhichOneof("change"):
            return ForwardedChange(change_id=request.change.change_id, request=getattr(request.change, kind))
        case _:
            raise PeerProtocolError("unknown kind of Forward frame")


def answer_to_proto(answer: ForwardAnswer) -> raft_pb2.ForwardResponse:
    match answer:
        case GroupRefused():
            return raft_pb2.ForwardResponse(
                refused=raft_pb2.ForwardResponse.Refused(
                    group_id=answer.group_id,
                    reason=_REASON_TO_PROTO[answer.reason],
                    full_member_id=answer.full_voter or 0,
                )
            )
        case ReadIndexAnswer():
            return raft_pb2.ForwardResponse(
                read_index=raft_pb2.ForwardResponse.ReadIndex(read_id=answer.read_id, index=answer.index)
            )
        case ReadRefused():
            return raft_pb2.ForwardResponse(
                read_failed=raft_pb2.ForwardResponse.ReadFailed(read_id=answer.read_id)
            )
        case Changed(change_id=change_id, outcome=outcome):
            changed = raft_pb2.ForwardResponse.Changed(change_id=change_id)
            if isinstance(outcome, RequestError):
                changed.reason = outcome.reason.name
            else:
                changed.configuration = outcome.encode()
            return raft_pb2.ForwardResponse(changed=changed)


def answer_from_proto(response: raft_pb2.ForwardResponse) -> ForwardAnswer:
    match response.WhichOneof("frame"):
        case "refused":
            refused = response.refused
            return GroupRefused(
                group_id=refused.group_id,
                reason=_REASON_FROM_PROTO.get(refused.reason, Reason.NO_LEADER),
                full_voter=NodeId(refused.full_member_id) or None,
            )
        case "read_index":
            return ReadIndexAnswer(
                read_id=response.read_index.read_id, index=Index(response.read_index.index)
            )
        case "read_failed":
            return ReadRefused(read_id=response.read_failed.read_id)
        case "changed":
            return Changed(change_id=response.changed.change_id, outcome=_outcome(response.changed))
        case _:
            raise PeerProtocolError("unknown kind of Forward response")
