cimport cython
from libc.stdint cimport int64_t, uint64_t

from kvraft.api cimport binary
from kvraft.api.binary cimport Layout
from kvraft.api.protowire cimport Reader
from kvraft.machine cimport fields
from kvraft.machine.users.core.space cimport UserSpace

cdef list _PREFIXES
cdef Layout _CHANNEL

@cython.final
@cython.freelist(4)
cdef class Channel:
    cdef public uint64_t last, confirmed
    cdef public int64_t size_bytes
    cdef public bytes gaps

    @cython.locals(count=object)
    cpdef count(self)
    cpdef bytes encode(self)

@cython.locals(channel=Channel)
cdef Channel _channel(bytes row)
cdef bytes _key(int64_t source, int64_t destination)
cdef bytes _index_key(int64_t source, int64_t destination)
cpdef bytes inbox_key(int64_t source, int64_t destination)
cpdef bint has_received(state, int64_t source, int64_t destination) except -1
cpdef Channel find(state, int64_t source, int64_t destination)
cpdef bint is_empty(state, int64_t source, int64_t destination) except -1
cpdef bint is_direct(UserSpace space, int64_t source, int64_t destination) except -1
cpdef bint is_full(state, int64_t source, int64_t destination) except -1
cpdef share_message(UserSpace space, source, bytes message, Py_ssize_t channels)
cpdef post(UserSpace space, source, destination, bytes row, body_id)
cpdef int64_t confirm(UserSpace space, int64_t source, int64_t destination, uint64_t through) except -1
cdef int64_t _remove_entry(UserSpace space, int64_t source, bytes entry_key, Channel channel) except -1
cpdef int64_t restore_revision(uint64_t seq) except -1
