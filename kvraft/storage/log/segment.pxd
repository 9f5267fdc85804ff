cimport cython

from kvraft.storage.direct_file cimport DirectFile

@cython.final
cdef class Segment:
    cdef public object first_indexes, offsets, path, size_bytes
    cdef readonly DirectFile _writer
    cdef object _descriptor

    cpdef bint begin_write(self, bytes data, offset, start) except -1
    cpdef end_write(self, written_bytes)
