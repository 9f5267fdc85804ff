cimport cython

from kvraft.api.protowire cimport Reader, Writer
from kvraft.machine cimport fields
from kvraft.machine.users.changes cimport change_rows
from kvraft.machine.users.changes.change_rows cimport Entry, Head
from kvraft.machine.users.history cimport history_rows

@cython.final
cdef class Batches:
    cdef object _clock_ms, _state
    cdef bint _include_payloads, _is_partial
    cdef Writer _writer

    cpdef add(self, bytes head_key, Head head)
    cdef _add_event(self, Entry entry)
    cdef _write_event(self, Entry entry)
    cdef bint _has_expired(self, Entry entry) except -1
    @cython.locals(local=list, sides=list, log=history_rows.Place)
    cdef bint _has_left_both_sides(self, Entry entry, str sender_id, str user_id) except -1
