cimport cython

from kvraft.machine.results cimport Answer
from kvraft.rpc.batching.call_group cimport CallGroup
from kvraft.rpc.batching.shedding cimport Intake, deadline_ms_of
from kvraft.rpc.commands.direct_writes cimport DirectWrite

cdef class _Write(DirectWrite):
    cdef CallGroup group
    cdef Intake intake
    cdef object stream

    cdef bind(self, CallGroup group, stream, Intake intake)
    cpdef bint is_cancelled(self) except -1

cdef class _Lease(_Write):
    cdef object node

    cdef _Write at(self, node)
    cpdef bytes encode(self, Answer answer, bytes header)

@cython.final
cdef class BatchedWrites:
    cdef object _node, _headers
    cdef Py_ssize_t _in_flight

    @cython.locals(write=_Write, accepted=Py_ssize_t, on_ended=object, is_lease=bint)
    cpdef accept(self, operation, Intake intake, CallGroup group, list requests)
    @cython.locals(write=_Write, group=CallGroup, is_refused=bint)
    cpdef _on_ended(self, list writes, outcomes, stages)
