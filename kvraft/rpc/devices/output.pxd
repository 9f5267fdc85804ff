cimport cython

from kvraft.api.protowire cimport Writer
from kvraft.machine cimport fields

@cython.final
cdef class Output:
    cdef readonly object is_due
    cdef readonly Py_ssize_t size_bytes
    cdef object _events, _sent
    cdef Writer _writer
    cdef bint _is_discarding

    cdef _relayed(self, handle, int frame_field, bytes content, int kind_field, number)
    cdef _append(self, bytes event)
