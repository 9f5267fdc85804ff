cimport cython

from kvraft.api.protowire cimport Writer
from kvraft.machine cimport fields

@cython.final
cdef class Stream:
    cdef readonly object cell_id, ended, opened_s
    cdef readonly dict channels
    cdef readonly bint is_retired
    cdef Frames _frames
    cdef object _cells, _frame, _heard_s, _limit, _sent, _write
    cdef dict _entries, _serving, _writes
    cdef list _listed
    cdef bint _is_due, _is_peer_retired
    cdef Py_ssize_t _peer_queued_ms, _queued_ms, _result_bytes, _size_bytes, _slack_ms

    cpdef bint has_room(self, Py_ssize_t size_bytes) except -1
    cdef _next_frame(self, bint may_linger=*)
    cpdef respond(self, number, proposed)
    cdef _end_write(self, number, proposed)
    cdef _end_entry(self, number, bint is_applied)

@cython.final
cdef class Frames:
    cdef public object check_commands
    cdef readonly object cells
    cdef readonly dict streams
    cdef readonly list retired
    cdef Py_ssize_t arrivals, slack_ms, _deliveries
    cdef object _count_writes, _era, _node, _timer
    cdef list _arrived, _behind
    cdef dict _applied

    cdef schedule_sweep(self)
    cpdef propose(self, Stream stream, write, Py_ssize_t arrivals)
    cdef deliver(self, Stream stream, entries, numbers)
    cdef confirm(self, Stream stream, channel, seq)

@cython.locals(writer=Writer)
cdef bytes _element(kind, tuple channel, seq, bytes effect, bint is_first)
cdef bytes _delivery(host, tuple channel, seq, row, bint is_first)
