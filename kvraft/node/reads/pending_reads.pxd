cimport cython

@cython.final
cdef class Reader:
    cdef readonly object accepted_ms, on_fresh

@cython.final
cdef class _Asked:
    cdef readonly object asked_ms
    cdef readonly list readers

@cython.final
cdef class _Waiting:
    cdef readonly object until, number, deadline_ms
    cdef readonly list readers

@cython.final
cdef class Reads:
    cdef readonly Py_ssize_t in_flight
    cdef public object slack_ms
    cdef readonly dict _asked
    cdef readonly list _by_index, _by_revision, _new
    cdef readonly bint _must_retry
    cdef readonly object _next_id, _settings

    cpdef accept(self, Reader reader)
    cpdef begin_request(self, now_ms)
    @cython.locals(asked=_Asked)
    cpdef answered(self, read_id, index)
    cpdef run(self, applied_index, revision)
    cdef _run_until(self, list heap, reached)
    cdef _answer(self, Reader reader, error)
    cdef _take_id(self)
