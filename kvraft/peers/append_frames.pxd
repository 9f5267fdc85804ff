cimport cython
from libc.stdint cimport uint64_t

from kvraft.api.protowire cimport Reader, Writer
from kvraft.machine cimport fields
from kvraft.raft.messages cimport AppendEntries, AppendEntriesAccepted, Heartbeat, HeartbeatResponse
from kvraft.raft.types cimport Entry

cdef dict _FAULTS, _FULLNESS_FROM_PROTO, _FULLNESS_TO_PROTO, _KIND_FROM_PROTO, _KIND_TO_PROTO
cdef object _DIVERGED, _MEMBER, _ROOMY
cdef uint64_t _UINT32_MAX
cdef Py_ssize_t _EMPTY_FIELD_BYTES

@cython.locals(entry=Entry)
cpdef bytes encode_append(AppendEntries message, traces)
cpdef bytes encode_heartbeat(Heartbeat message)
@cython.locals(message=object)
cpdef decode_request(bytes frame, sender, target, traces)
cdef _read_request(Reader reader, sender, target, traces)
@cython.locals(outer=Py_ssize_t)
cdef _read_append(Reader reader, sender, target, term, traces)
@cython.locals(entry=Entry)
cdef _check_order(list entries, prev_index, prev_term, leader_term)
cpdef bytes encode_accepted(AppendEntriesAccepted message)
cpdef bytes encode_heartbeat_response(HeartbeatResponse message)
@cython.locals(message=object)
cpdef decode_response(bytes frame, sender, target)
cdef _read_response(Reader reader, sender, target)
cdef bint _is_last(Reader reader, uint64_t number) except -1
