cimport cython
from libc.stdint cimport int64_t

from kvraft.api.protowire cimport Writer
from kvraft.machine cimport fields
from kvraft.machine.results cimport Answer
from kvraft.machine.send_result cimport SendResult
from kvraft.node.connection_limits cimport ConnectionLimit
from kvraft.node.writes.waiter cimport Requester

cdef class Submission(Requester):
    cdef public object caller, credentials, on_ended, options
    cdef public bytes command
    cdef public tuple traces
    cdef public bint grows_state
    cdef public Py_ssize_t work

@cython.final
cdef class _Merged(Requester):
    cdef list writes

@cython.final
cdef class Submissions:
    cdef public ConnectionLimit pending_bytes
    cdef readonly object _lanes, _node
    cdef list _merged, _single
    cdef Py_ssize_t _arrived

    cpdef submit(self, Submission write, mode)
    cpdef schedule(self, callers)
    @cython.locals(write=Submission, now_ms=int64_t, is_full=bint, groups=dict)
    cdef _mergeable(self, list writes)
    @cython.locals(write=Submission, taken=list, work=Py_ssize_t, size_bytes=Py_ssize_t)
    cdef _propose_lists(self, list writes)
    cdef bint _may_propose(self, Submission write) except -1
    cdef bint _is_paced(self, Submission write) except -1
    @cython.locals(first=Submission, write=Submission, deadline_ms=int64_t)
    cdef _route(self, list writes, Py_ssize_t work)
    cpdef _on_progress(self, list waiting, stages, outcomes)
    @cython.locals(write=Submission)
    cdef _end(self, list writes, outcomes, stages)

@cython.locals(work=Py_ssize_t)
cdef Py_ssize_t _work_of(Answer answer) except -1
cdef bint _is_skipped(Answer answer) except -1
@cython.locals(shift=int64_t)
cdef int64_t _rounded(int64_t timeout_ms) except -1
