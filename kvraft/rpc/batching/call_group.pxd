cimport cython

@cython.final
cdef class CallGroup:
    cdef readonly object call, traces, variables
    cdef object _calls, _meter, _node, _operation, _running, _unary
    cdef Py_ssize_t _succeeded

    cpdef respond(self, stream, bytes response)
    cpdef settle(self)
