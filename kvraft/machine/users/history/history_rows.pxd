cimport cython
from libc.stdint cimport int64_t, uint64_t

from kvraft.api cimport binary
from kvraft.api.binary cimport Layout
from kvraft.machine.users.core cimport keys

cdef int64_t _BLOCK_BYTES, _HAS_VERSIONS, _UNNUMBERED
cdef Layout _ENTRY_HEAD, _THREAD

@cython.final
@cython.freelist(8)
cdef class Thread:
    cdef public int64_t last_number, last_revision, due_ms, trimmed_revision, seen_number, read_revision
    cdef public int64_t floor_number, cleared_revision, after_number, after_revision, active_revision, unnumbered
    cdef public int64_t unread, messages_from, size_bytes, sized_from
    cdef public bint is_contact
    cdef public int64_t rank_revision, packed_revision
    cdef public uint64_t packing_ms
    cdef public int64_t vanished

    cpdef int64_t listed_revision(self) except? -1
    cpdef int64_t floor_revision(self) except? -1
    cpdef int64_t unread_after(self) except? -1
    cpdef int64_t blocks(self) except? -1
    cpdef bint is_sized(self, int64_t revision) except -1
    cpdef bytes encode(self)

cpdef Thread decode_thread(bytes row)

@cython.final
@cython.freelist(8)
cdef class Entry:
    cdef public int64_t revision, number, accept_ms, kind
    cdef public bytes message
    cdef public bint is_numbered, has_versions

@cython.final
@cython.freelist(2)
cdef class _EntryHead:
    cdef public int64_t number, accept_ms, kind_and_flags

cpdef bytes encode_entry(int64_t number, int64_t accept_ms, int64_t kind, bytes message, bint is_numbered=*)
@cython.locals(head=_EntryHead)
cpdef Entry decode_entry(bytes row_key, bytes row)

@cython.final
@cython.freelist(8)
cdef class Place:
    cdef public bytes owner, name

    cpdef bytes owner_id(self)
    cpdef bytes thread(self)
    cpdef bytes activity(self, uint64_t revision)
    cdef bytes _rows(self)
    cpdef bytes prefix(self, bytes tag)
    cpdef bytes key(self, bytes tag, uint64_t position)
    cpdef bytes marker(self, str user_id)
    cpdef Place log(self)

cpdef Place direct(str user_id, str peer_id)
cpdef Place group_view(str user_id, str group_id)
cpdef Place group_log(str group_id)
cpdef Place view_of(str user_id, str peer_id, str group_id)
