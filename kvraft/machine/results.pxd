cimport cython

from kvraft.machine.send_result cimport SendResult

@cython.final
@cython.no_gc
cdef class UserDataResult:
    cdef readonly str kind
    cdef object _response

    cpdef bytes encoded(self)

@cython.final
@cython.no_gc
cdef class Answer:
    cdef public object revision, result

cpdef Py_ssize_t returned_bytes(result) except -1
