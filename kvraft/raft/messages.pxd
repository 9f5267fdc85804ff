# The numbers are Python integers, because a peer's may have any size until they are validated.

cimport cython

@cython.final
@cython.no_gc
cdef class AppendEntries:
    cdef public object sender, target, term, prev_log_index, prev_log_term
    cdef public tuple entries
    cdef public object leader_commit

@cython.final
@cython.no_gc
cdef class AppendEntriesAccepted:
    cdef public object sender, target, term, match_index

@cython.final
@cython.no_gc
cdef class Heartbeat:
    cdef public object sender, target, term, commit_index, round, delay_ms, disk_ms, fastest_disk_ms, lag_ms

@cython.final
@cython.no_gc
cdef class HeartbeatResponse:
    cdef public object sender, target, term, round, standing, promise_ms, wall_ms
    cdef public bint follows_commits
    cdef public object fullness, fault, delay_ms, disk_ms
