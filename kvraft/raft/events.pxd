cimport cython

@cython.final
@cython.no_gc
cdef class Received:
    cdef public object message

@cython.final
@cython.no_gc
cdef class Propose:
    cdef public object ticket
    cdef public bytes data

@cython.final
@cython.no_gc
cdef class RequestRead:
    cdef public object ticket

@cython.final
@cython.no_gc
cdef class Persisted:
    cdef public object hard_state, last_index, last_term

@cython.final
@cython.no_gc
cdef class CommitWanted:
    cdef public object peer
