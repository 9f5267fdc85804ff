cimport cython
from libc.stdint cimport int64_t

@cython.final
cdef class Window:
    cdef int64_t _apply_ms, _last_ms, _paused_until_ms, _sampled_ms, _spare, _target_ms, _work_min
    cdef public int64_t latency_ms, work

    cpdef bint is_full(self, int64_t unapplied, int64_t now_ms)
    cpdef bint admits(self, int64_t work, int64_t unapplied, int64_t now_ms)
    cpdef await_leader(self, int64_t lag_ms, int64_t now_ms)
    @cython.locals(took_ms=int64_t, fitting=int64_t, work_max=int64_t)
    cpdef note(self, int64_t work, int64_t commit_ms, int64_t apply_ms, int64_t now_ms)
