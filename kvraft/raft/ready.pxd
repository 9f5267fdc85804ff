cimport cython

@cython.final
@cython.no_gc
cdef class Proposed:
    cdef public object ticket, index, term

@cython.final
@cython.no_gc
cdef class ConfirmedRead:
    cdef public object ticket, index

@cython.final
cdef class Ready:
    cdef public object role_change, hard_state
    cdef public tuple entries
    cdef public object install_snapshot
    cdef public list messages, messages_after_persist
    cdef public tuple committed
    cdef public list proposed, refused, confirmed_reads, failed_reads, send_snapshots, invalid_messages
