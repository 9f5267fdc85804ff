cimport cython
from libc.stdint cimport int64_t

from kvraft.node.writes.waiter cimport Waiter
from kvraft.node.writes.window cimport Window

@cython.final
cdef class PendingGroup:
    cdef readonly object given_ms, group_id, term
    cdef readonly tuple commands, traces
    cdef readonly list waiters
    cdef readonly bint grows_state
    cdef readonly Py_ssize_t work

@cython.final
cdef class Proposals:
    cdef readonly object _applied_term, _next_group_id, _probed_ms, _settings, _waiting, backlog, given_ms, overload
    cdef readonly dict _pending
    cdef readonly list _held
    cdef readonly Py_ssize_t _pending_work, _waiting_bytes, _work, _accepted, in_flight
    cdef readonly Window window
    cdef PendingGroup _applied
    cdef int64_t _deadline_ms
    cdef public object slack_ms

    @cython.locals(is_queued=bint, is_urgent=bint)
    cpdef accept(self, Waiter waiter)
    cdef _enqueue(self, Waiter waiter)
    @cython.locals(group=PendingGroup, waiter=Waiter, commit_ms=int64_t, apply_ms=int64_t)
    cpdef bint advance(self, int64_t now_ms, int64_t committed_ms, int64_t leader_lag_ms) except -1
    @cython.locals(waiter=Waiter, work_max=Py_ssize_t, size_bytes=Py_ssize_t)
    cpdef PendingGroup take_group(self, term, now_ms)
    @cython.locals(group=PendingGroup)
    cpdef applied(self, group_id, answers)
    @cython.locals(waiter=Waiter)
    cdef _forget(self, PendingGroup group)
    cdef _answer(self, Waiter waiter, answer)

cpdef bint _follows(dict numbers, Waiter waiter) except -1
