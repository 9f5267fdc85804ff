cimport cython
from libc.stdint cimport uint64_t

from kvraft.api cimport binary
from kvraft.machine.users.core.space cimport UserSpace
from kvraft.machine.users.history.history_rows cimport Place, Thread, group_view

cdef Py_ssize_t _WIDTH

@cython.locals(previous=bytes, kept=bytes, start=Py_ssize_t, first=uint64_t)
cpdef append(UserSpace space, Place place, Thread view, Thread log)
cdef bint _is_current(bytes row, Thread view) except -1
@cython.locals(row=bytes, log=Thread, at=Py_ssize_t)
cpdef Thread log_through(state, Place place, Thread view, revision)
