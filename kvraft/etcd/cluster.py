"""Members, status and alarms."""

from __future__ import annotations

from kvraft.etcd.call import EtcdCall
from kvraft.etcd.v3 import rpc_pb2
from kvraft.etcd.values import header
from kvraft.v1 import cluster_pb2
from kvraft.version import __version__

_SERVED_VERSION = f"3.7.0+kvraft.{__version__}"
"""Starts with an etcd version, because clients use it for feature detection."""
_ALARMS = {
    cluster_pb2.ALARM_KIND_NO_SPACE: rpc_pb2.NOSPACE,
    cluster_pb2.ALARM_KIND_DIVERGED: rpc_pb2.CORRUPT,
}


async def member_list(call: EtcdCall, _: rpc_pb2.MemberListRequest) -> rpc_pb2.MemberListResponse:
    """Serves MemberList. Every member gets the address of the etcd endpoint, since clients connect to the
    addresses that they receive. Raises KvraftError."""
    result = await node_status(call)
    members = [
        rpc_pb2.Member(
            ID=member.id,
            name=f"node{member.id}",
            peerURLs=[f"http://{member.peer_address}"],
            clientURLs=call.advertised,
            isLearner=member.learner,
        )
        for member in result.members
    ]
    return rpc_pb2.MemberListResponse(header=header(result.header), members=members)


async def status(call: EtcdCall, _: rpc_pb2.StatusRequest) -> rpc_pb2.StatusResponse:
    """Serves Status with the status of whichever node responds. Raises KvraftError."""
    result = await node_status(call)
    own_id = result.header.member_id
    return rpc_pb2.StatusResponse(
        header=header(result.header),
        version=_SERVED_VERSION,
        dbSize=result.state_file_bytes,
        dbSizeInUse=result.state_bytes,
        leader=result.header.leader_id,
        raftIndex=result.commit_index,
        raftTerm=result.header.term,
        raftAppliedIndex=result.applied_index,
        errors=[alarm.message for alarm in result.alarms],
        isLearner=any(member.learner for member in result.members if member.id == own_id),
    )


async def alarm(call: EtcdCall, request: rpc_pb2.AlarmRequest) -> rpc_pb2.AlarmResponse:
    """Serves Alarm. kvraft's alarms are automatic and cannot be set or cleared. Raises KvraftError."""
    result = await node_status(call)
    alarms = [
        rpc_pb2.AlarmMember(memberID=active.member_id, alarm=_ALARMS[active.kind])
        for active in result.alarms
        if active.kind in _ALARMS and request.action == rpc_pb2.AlarmRequest.GET
    ]
    return rpc_pb2.AlarmResponse(header=header(result.header), alarms=alarms)


async def defragment(call: EtcdCall, _: rpc_pb2.DefragmentRequest) -> rpc_pb2.DefragmentResponse:
    """Serves Defragment. Returns when the compaction of the state file has started. Raises KvraftError."""
    result = await call.invoke(cluster_pb2.CompactStateRequest(), cluster_pb2.CompactStateResponse)
    return rpc_pb2.DefragmentResponse(header=header(result.header))


async def node_status(call: EtcdCall) -> cluster_pb2.StatusResponse:
    """Returns the status of whichever node responds. Raises KvraftError."""
    return await call.invoke(cluster_pb2.StatusRequest(), cluster_pb2.StatusResponse)
