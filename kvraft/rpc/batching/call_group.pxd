cimport cython

from kvraft.rpc.admission.calls cimport Call, Calls

@cython.final
cdef class CallGroup:
    cdef readonly Call call
    cdef readonly object traces, variables
    cdef Calls _calls
    cdef object _meter, _node, _operation, _running, _unary
    cdef Py_ssize_t _succeeded

    cpdef respond(self, stream, bytes response)
    cpdef refusal(self)
    cpdef note_stages(self, stages)
    cpdef settle(self)
    cdef _end(self, outcome, count=*)
