cimport cython

from kvraft.api cimport binary
from kvraft.api.digest cimport row_checksum, row_hash
from kvraft.storage.state.sizes cimport Tally

cdef Py_ssize_t _CHECKSUM_BYTES, _LARGE_ROW_BYTES

@cython.final
cdef class LmdbReader:
    cdef object _block_files, _blocks, _cursor, _file, _open_pages, _transaction
    cdef set _gaps
    cdef Py_ssize_t _large_bytes

    cdef tuple _verify_gap(self, bytes key)
    @cython.locals(before=bytes, after=bytes)
    cdef tuple _find_gap(self, bytes key, bint reads_rows)
    @cython.locals(key=bytes, stored=bytes)
    cdef bytes _neighbor(self)

@cython.locals(key=bytes, value=bytes, old=bytes, change_bytes=Py_ssize_t)
cdef _put_chunk(cursor, list chunk, Tally tally)
cdef bytes _stored(bytes key, bytes value)
cdef bytes _checked(file, bytes key, bytes stored)
