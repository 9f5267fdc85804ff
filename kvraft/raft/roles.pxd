cimport cython
from libc.stdint cimport int64_t

from kvraft.raft.thrifty cimport Thrift

@cython.final
cdef class Follower:
    cdef public object leader
    cdef public int64_t last_contact_ms

@cython.final
cdef class PendingRound:
    cdef public object round, index
    cdef public list tickets

@cython.final
cdef class Leader:
    cdef public dict progress
    cdef public int64_t term_start, heartbeat_due_ms, quorum_check_due_ms, checked_index, checked_ms, settled_index
    cdef public Thrift entries_thrift, rounds_thrift
    cdef public int64_t uncommitted_bytes, round
    cdef public list new_reads
    cdef public object pending_rounds, round_starts, transfer
    cdef public bint has_sent_timeout_now
    cdef public object outrun_since_ms
