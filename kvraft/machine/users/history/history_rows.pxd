cimport cython

cdef Py_ssize_t _ENTRY_BYTES, _THREAD_BYTES

@cython.final
cdef class Thread:
    cdef public object last_number, last_revision, due_ms, trimmed_revision, seen_number, read_revision
    cdef public object floor_number, cleared_revision, after_number, after_revision, active_revision, unnumbered
    cdef public object unread, messages_from, size_bytes, sized_from, is_known, rank_revision
    cdef public object packed_revision, packing_ms, vanished

    cpdef listed_revision(self)
    cpdef floor_revision(self)
    cpdef unread_after(self)
    cpdef blocks(self)
    cpdef bint is_sized(self, revision) except -1
    cpdef bytes encode(self)

cpdef Thread decode_thread(bytes row)

@cython.final
cdef class Entry:
    cdef public object revision, number, accept_ms, kind
    cdef public bytes message
    cdef public bint is_numbered, has_versions

cpdef bytes encode_entry(number, accept_ms, kind, bytes message, bint is_numbered=*)
cpdef Entry decode_entry(bytes row_key, bytes row)

@cython.final
cdef class Place:
    cdef public bytes owner, name

    cpdef bytes owner_id(self)
    cpdef bytes thread(self)
    cpdef bytes activity(self, revision)
    cpdef bytes prefix(self, bytes tag)
    cpdef bytes key(self, bytes tag, position)
    cpdef bytes marker(self, str user_id)
    cpdef Place log(self)

cpdef Place direct(str user_id, str peer_id)
cpdef Place group_view(str user_id, str group_id)
cpdef Place view_of(str user_id, str peer_id, str group_id)
