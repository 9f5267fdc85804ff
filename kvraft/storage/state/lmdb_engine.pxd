cimport cython

from kvraft.api cimport binary
from kvraft.api.digest cimport row_checksum, row_hash
from kvraft.storage.state.sizes cimport Tally

cdef Py_ssize_t _CHECKSUM_BYTES

@cython.final
cdef class LmdbReader:
    cdef object _block_files, _blocks, _cursor, _file, _transaction, _walk
    cdef Py_ssize_t _neighbor_bytes

    cdef bint _seek_before(self, cursor, bytes key, bint has_next) except -1
    @cython.locals(key=bytes, stored=bytes)
    cdef bytes _neighbor(self, cursor)

@cython.locals(key=bytes, value=bytes, old=bytes, change_bytes=Py_ssize_t)
cdef _put_chunk(cursor, list chunk, Tally tally)
cdef bytes _stored(bytes key, bytes value)
cdef bytes _checked(file, bytes key, bytes stored)
