cimport cython
from libc.stdint cimport int64_t

from kvraft.metrics.histogram cimport Histogram
from kvraft.node.replica.replica cimport Replica

cdef int64_t _to_ms(int64_t time_ns) except? -1

@cython.final
cdef class Node:
    cdef readonly Replica replica
    cdef readonly Histogram command_seconds, turn_seconds
    cdef readonly object alarms, cells, deliveries, jobs, node_id, propose, queue_waiters, scans, submissions
    cdef readonly object pacer, views, watches
    cdef object _context, _failure, _gathering, _loop, _read_pacer, _stopped, _timer
    cdef dict _collectors
    cdef double _concurrency, _concurrency_s, _timer_s, _turn_ended_s, _turn_share
    cdef Py_ssize_t _arrived
    cdef bint _is_behind_entry, _is_steady, _is_turn_due, _lease_reads

    @cython.locals(share=double)
    cdef _note_turn(self, double began_s, double ended_s)
    @cython.locals(waiting=double, now=double, forgotten=double)
    cdef _estimate_concurrency(self, Py_ssize_t callers=*)
    cdef _end_gathering(self)
    cdef bint _awaits_entry(self) except -1
