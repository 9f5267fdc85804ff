cimport cython
from libc.stdint cimport int64_t

from kvraft.api.protowire cimport Reader, Writer
from kvraft.machine cimport fields
from kvraft.machine.users.history cimport history_rows, unread
from kvraft.machine.users.history.history_rows cimport Entry, Place, Thread, decode_thread

@cython.final
@cython.freelist(4)
@cython.no_gc
cdef class Conversation:
    cdef public object state
    cdef public Place place
    cdef public Thread view
    cdef public Place log_place
    cdef public Thread log

    cdef Entry _as_seen(self, Entry entry)
    cpdef int64_t floor_revision(self) except? -1
    @cython.locals(view=Thread, found=Entry)
    cpdef Entry last_entry(self, after, through)
    cpdef unread_count(self)
    cdef tuple _count_unread(self, rows_max)
    cpdef Entry read_through(self, revision)
    cpdef mark(self, int64_t number, int64_t revision)
    @cython.locals(place=Place)
    cpdef bytes encoded_summary(self, bint is_unavailable)
    cdef _write_last_entry(self, Writer writer)

cpdef Conversation find(state, Place place)
cpdef bytes encoded_unread(state, str user_id, bytes message)
cdef Conversation _without_log(state, Place place, str user_id, str group_id)
@cython.locals(entry=Entry)
cpdef bytes encoded_change(list changed, set appended)
@cython.locals(entry=Entry)
cpdef bytes encoded_page(list page)
cdef _write_entry(Writer writer, int number, Entry entry)
cdef _write_fields(Writer writer, Entry entry)
