cimport cython

from kvraft.api.digest cimport row_checksum

cdef class LmdbReader:
    cdef object _block_files, _blocks, _cursor, _file, _transaction

cdef bytes _checked(file, key, bytes stored)
