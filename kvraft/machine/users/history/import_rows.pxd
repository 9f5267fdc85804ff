from kvraft.machine.users.core cimport keys
from kvraft.machine.users.core.space cimport UserSpace
from kvraft.machine.users.history.history_rows cimport Place, decode_thread

cdef class Record:
    cdef object _state
    cdef bytes _key
    cdef readonly bytes row
    cdef readonly object last_us, last_revision
