"""Members, status and alarms."""

from __future__ import annotations

from kvraft.etcd.call import EtcdCall
from kvraft.etcd.v3 import rpc_pb2
from kvraft.etcd.values import header
from kvraft.v1 import cluster_pb2
from kvraft.version import __version__

_SERVED_VERSION = f"3.7.0+kvraft.{__version__}"
"""Whose protocol this is: clients look at it for what they can ask for."""
_ALARMS = {
    cluster_pb2.ALARM_KIND_NO_SPACE: rpc_pb2.NOSPACE,
    cluster_pb2.ALARM_KIND_DIVERGED: rpc_pb2.CORRUPT,
}


async def member_list(call: EtcdCall, _: rpc_pb2.MemberListRequest) -> rpc_pb2.MemberListResponse:
    """Serves MemberList. Every member gets the address of the etcd endpoint, since clients connect to the
    addresses that they receive. Raises KvraftError."""
    answer = await _status(call)
    members = [
        rpc_pb2.Member(
            ID=member.id,
            name=f"node{member.id}",
            peerURLs=[f"http://{member.peer_address}"],
            clientURLs=call.advertised,
            isLearner=member.learner,
        )
        for member in answer.members
    ]
    return rpc_pb2.MemberListResponse(header=header(answer.header), members=members)


async def status(call: EtcdCall, _: rpc_pb2.StatusRequest) -> rpc_pb2.StatusResponse:
    """Answers Status, of the node that is asked just now. Raises KvraftError."""
    answer = await _status(call)
    own_id = answer.header.member_id
    return rpc_pb2.StatusResponse(
        header=header(answer.header),
        version=_SERVED_VERSION,
        dbSize=answer.state_file_bytes,
        dbSizeInUse=answer.state_bytes,
        leader=answer.header.leader_id,
        raftIndex=answer.commit_index,
        raftTerm=answer.header.term,
        raftAppliedIndex=answer.applied_index,
        errors=[alarm.message for alarm in answer.alarms],
        isLearner=any(member.learner for member in answer.members if member.id == own_id),
    )


async def alarm(call: EtcdCall, request: rpc_pb2.AlarmRequest) -> rpc_pb2.AlarmResponse:
    """Serves Alarm. kvraft's alarms are automatic and cannot be set or cleared. Raises KvraftError."""
    answer = await _status(call)
    alarms = [
        rpc_pb2.AlarmMember(memberID=each.member_id, alarm=_ALARMS[each.kind])
        for each in answer.alarms
        if each.kind in _ALARMS and request.action == rpc_pb2.AlarmRequest.GET
    ]
    return rpc_pb2.AlarmResponse(header=header(answer.header), alarms=alarms)


async def defragment(call: EtcdCall, _: rpc_pb2.DefragmentRequest) -> rpc_pb2.DefragmentResponse:
    """Answers Defragment when the copy of the state has begun. Raises KvraftError."""
    answer = await call.ask(cluster_pb2.CompactStateRequest(), cluster_pb2.CompactStateResponse)
    return rpc_pb2.DefragmentResponse(header=header(answer.header))


async def _status(call: EtcdCall) -> cluster_pb2.StatusResponse:
    return await call.ask(cluster_pb2.StatusRequest(), cluster_pb2.StatusResponse)
