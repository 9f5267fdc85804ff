cimport cython
from libc.stdint cimport int64_t

from kvraft.api cimport binary
from kvraft.machine.users.core.space cimport UserSpace
from kvraft.machine.users.history.history_rows cimport Entry, Place, Thread, decode_thread

cdef Py_ssize_t _SUM_BYTES
cdef dict _KEYS

cdef bytes _key(bytes owner)
cpdef catch_up(UserSpace space, bytes owner)
@cython.locals(total=int64_t)
cpdef add(UserSpace space, Place place, Thread thread, int64_t change)
cpdef int64_t through(state, Place place, Thread thread, int64_t number) except? -1
cpdef bint is_counted(Thread thread, Entry entry) except -1
