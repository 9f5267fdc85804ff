cimport cython

from kvraft.machine.records cimport has_expired

cdef Py_ssize_t _TOMBSTONE_BYTES

cdef class Slices:
    cdef object _bounds, _clock_ms, _owner_id, _reverse, _rows
    cdef bytes _last
    cdef readonly bint has_ended

    @cython.locals(row_key=bytes, row=bytes, rows=list, size_bytes=Py_ssize_t)
    cpdef list take(self, Py_ssize_t rows_max=*)
