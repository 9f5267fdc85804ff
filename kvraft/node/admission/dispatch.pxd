cimport cython
from libc.stdint cimport int64_t

from kvraft.machine.results cimport Answer
from kvraft.metrics.histogram cimport Histogram

@cython.final
cdef class Dispatcher:
    cdef object cells, gather, replica
    cdef Histogram seconds

@cython.final
cdef class _Command:
    cdef public Dispatcher dispatcher
    cdef public object command, grows_state, work, traces, options, requester, on_outcome
    cdef public int64_t accepted_ns
    cdef public bint is_routed

    cdef route(self)
