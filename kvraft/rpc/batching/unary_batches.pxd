cimport cython

from kvraft.rpc.admission.calls cimport Call, Calls
from kvraft.rpc.batching.call_group cimport CallGroup
from kvraft.rpc.batching.shedding cimport Intake, Intakes, deadline_ms_of, end_of_cohort

@cython.final
cdef class UnaryBatches:
    cdef object _authority, _node, _reads, _routes, _writes
    cdef Calls _calls
    cdef Intakes _intakes

    cdef _decode(self, route, unary, list arrived, Intake intake)
    cdef _accept(self, route, unary, list requests, Intake intake)
    cdef bint _is_authenticated(self, Call call) except -1
