cimport cython

@cython.final
cdef class Waiter:
    cdef public bytes command
    cdef public bint grows_state
    cdef public object accepted_ms, on_answer
    cdef public Py_ssize_t work
    cdef public tuple traces
    cdef public object stream
    cdef public Py_ssize_t number

@cython.final
cdef class PendingGroup:
    cdef readonly object given_ms, group_id, term
    cdef readonly tuple commands, traces
    cdef readonly list waiters
    cdef readonly bint grows_state
    cdef readonly Py_ssize_t heavy_work

@cython.final
cdef class Proposals:
    cdef readonly object _applied_term, _heavy, _next_group_id, _probed_ms, _settings, _waiting, given_ms
    cdef readonly dict _last_heavy, _pending
    cdef readonly list _held
    cdef readonly Py_ssize_t _accepted, _pending_work, _waiting_bytes, in_flight
    cdef public object slack_ms

    cdef bint _may_take_heavy(self) except -1
    cpdef accept(self, Waiter waiter)
    cdef _queue_of(self, Waiter waiter)
    @cython.locals(waiter=Waiter)
    cpdef PendingGroup take_group(self, term, now_ms)
    @cython.locals(group=PendingGroup)
    cpdef applied(self, group_id, answers)
    cdef _forget(self, PendingGroup group)
    cdef _answer(self, Waiter waiter, answer)
