cimport cython

@cython.final
cdef class LeaderClock:
    cdef public object pending
    cdef public bint is_reviewed
    cdef readonly object _ahead_ms, _lead_ms, _node_id, _replicated_ahead_ms, _replicated_ms, _slewed_ms, _term
    cdef readonly dict _others

    cpdef follow(self, replicated_ms, now_ms)
    cpdef note_clock(self, peer, wall_ms, now_ms)
    cpdef read(self, term, configuration, now_ms, wall_ms)
