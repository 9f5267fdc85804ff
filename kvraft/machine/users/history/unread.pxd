cimport cython

from kvraft.machine.users.core.space cimport UserSpace
from kvraft.machine.users.history.history_rows cimport Entry, Place, Thread, decode_thread

cdef Py_ssize_t _SUM_BYTES

@cython.locals(thread=Thread, previous=bytes)
cpdef catch_up(UserSpace space, bytes owner)
@cython.locals(row=bytes)
cpdef add(UserSpace space, Place place, Thread thread, change)
cpdef through(state, Place place, Thread thread, number)
cpdef bint is_counted(Thread thread, Entry entry) except -1
