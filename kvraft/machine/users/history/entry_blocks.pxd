cimport cython
from libc.stdint cimport uint64_t

from kvraft.api.protowire cimport Reader
from kvraft.machine cimport fields
from kvraft.machine.users.history.history_rows cimport Entry, Place

cdef Py_ssize_t _HEADER_BYTES, _RECORD_BYTES, _KIND_AT
cdef uint64_t _OFFSET_SHIFT, _SIZE_BITS, _SIZE_MASK
cdef uint64_t _KIND, _ID_FORM, _UNNUMBERED, _HAS_VERSIONS, _VERBATIM, _HEX, _LOWER_UUID, _UPPER_UUID

cpdef bint is_block(bytes row) except -1

@cython.final
cdef class Block:
    cdef readonly bytes row
    cdef readonly object number, accept_ms, revision
    cdef readonly Py_ssize_t count, table_at, bodies_at
    cdef readonly list shared
    cdef tuple _positions, _details
    cdef list _starts

    cpdef index(self, revision)
    @cython.locals(
        row=bytes, position=uint64_t, details=uint64_t, flags=uint64_t, form=uint64_t, start=Py_ssize_t,
        end=Py_ssize_t, shared_at=Py_ssize_t, last_at=Py_ssize_t, content_at=Py_ssize_t, shared=list,
    )
    cpdef Entry entry(self, Py_ssize_t index)

@cython.final
cdef class _Parts:
    cdef uint64_t id_form, last_bytes
    cdef bytes body
    cdef tuple shared

@cython.final
cdef class Builder:
    cdef Place _log
    cdef readonly Py_ssize_t count
    cdef object _number, _accept_ms, _revision
    cdef bytearray _records, _table, _bodies
    cdef dict _shared
    cdef Py_ssize_t _pairs

    @cython.locals(message=bytes, parts=_Parts, addition=bytes, size_bytes=Py_ssize_t, flags=uint64_t)
    cpdef bint add(self, Entry entry) except -1

cdef bytes _uuid_bytes(bytes text)
cdef bytes _uuid_text(bytes value)
