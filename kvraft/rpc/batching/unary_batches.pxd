cimport cython

from kvraft.rpc.admission.calls cimport Call, Calls
from kvraft.rpc.batching.call_group cimport CallGroup

@cython.final
cdef class UnaryBatches:
    cdef object _authority, _node, _reads, _routes, _writes
    cdef Calls _calls

    cdef _accept(self, route, unary, list requests)
    cdef bint _is_authenticated(self, Call call) except -1
