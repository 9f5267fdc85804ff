from kvraft.machine.users.core cimport keys
from kvraft.machine.users.core.space cimport UserSpace
from kvraft.machine.users.history.history_rows cimport Place, decode_thread

cdef class Record:
    cdef UserSpace _space
    cdef bytes _key
    cdef readonly bytes row
    cdef readonly object last_us, last_revision
