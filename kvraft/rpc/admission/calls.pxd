cimport cython

from kvraft.node.connection_limits cimport ConnectionLimit

@cython.final
cdef class Calls:
    cdef public object level, meters, node_refusal, on_call, state
    cdef public ConnectionLimit in_flight, unread_bytes
    cdef readonly set full, streams
    cdef object _end_connection, _timer, _unread_since_s

    cpdef bint enter_many(self, connection, count) except -1

cdef class Call:
    cdef public object caller, checked_revision, checked_version, connection, context, credentials, ended_by
    cdef public object in_flight, lapse, last_tag, latest, level, meters, node_refusal, permissions, recheck, task
    cdef public bint is_end_user, is_stream
    cdef Calls _calls
    cdef object _held_bytes

    cpdef bint is_lapsed(self) except -1
    cpdef bint is_lapsed_at(self, tuple validity) except -1
