cimport cython

from kvraft.raft.events cimport CommitWanted, Propose, RequestRead
from kvraft.raft.raft cimport Raft
from kvraft.raft.ready cimport ConfirmedRead, Proposed, Ready

@cython.final
cdef class _Batch:
    cdef readonly object message
    cdef readonly list groups
    cdef readonly tuple traces
    cdef readonly Py_ssize_t size_bytes

    cdef add(self, origin, group_id, tuple commands, Py_ssize_t size_bytes)

@cython.final
cdef class Leading:
    cdef readonly object _forwarded, _peers, _replica, _tickets
    cdef readonly dict _pending_reads, _proposed_groups, _traces

    cpdef bint has_requests(self, now_ms) except -1
    cpdef propose(self, now_ms, stamp_ms, correction)
    cdef _Batch _add_to(self, _Batch batch, origin, group, now_ms)
    cdef _propose_batch(self, _Batch batch, now_ms)
    cpdef request_local_reads(self, now_ms)
    @cython.locals(raft=Raft)
    cdef _request_read_index(self, origin, read_id, now_ms)
    cpdef trace_proposals(self, Ready ready)
    @cython.locals(proposed=Proposed)
    cpdef report_proposals(self, Ready ready)
    @cython.locals(confirmed=ConfirmedRead)
    cpdef report_reads(self, Ready ready)
