cimport cython
from libc.stdint cimport int64_t

from kvraft.raft.settings cimport Settings

@cython.final
cdef class Progress:
    cdef public int64_t match_index, next_index, probe_index, snapshot_index, commit_sent, commit_wanted
    cdef public int64_t acknowledged_round, advanced_ms, last_heard_ms
    cdef public bint follows_commits, is_distrusted, is_stalled, probe_sent
    cdef public object mode, promise_end_ms, snapshot_retry_ms, standing
    cdef readonly object _inflight
    cdef readonly int64_t _inflight_bytes

    cpdef bint may_send(self, Settings settings) except -1
    cpdef sent(self, int64_t last_index, int64_t size_bytes, int64_t now_ms)
    cpdef bint accepted(self, int64_t match_index, int64_t now_ms) except -1
    cpdef free_first_inflight(self)
