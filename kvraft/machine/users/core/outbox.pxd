cimport cython

from kvraft.machine.users.core.space cimport UserSpace

cdef list _PREFIXES

@cython.final
cdef class Channel:
    cdef public object last, confirmed, size_bytes
    cdef public bytes gaps

    cpdef count(self)

cdef Channel _channel(row)
cdef bytes _key(source, destination)
cdef bytes _index_key(source, destination)
cpdef bytes inbox_key(source, destination)
cpdef bint has_received(state, source, destination) except -1
cpdef Channel find(state, source, destination)
cpdef bint is_empty(state, source, destination) except -1
cpdef bint is_direct(UserSpace space, source, destination) except -1
@cython.locals(channel=Channel)
cpdef bint is_full(state, source, destination) except -1
cpdef share_message(UserSpace space, source, effect, channels)
@cython.locals(channel=Channel, key=bytes, row=bytes)
cpdef post(UserSpace space, source, destination, effect)
@cython.locals(channel=Channel, key=bytes)
cpdef confirm(UserSpace space, source, destination, through)
