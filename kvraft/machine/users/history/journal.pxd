cimport cython

from kvraft.api cimport binary
from kvraft.machine.users.core.effects cimport Effect
from kvraft.machine.users.core.space cimport UserSpace

cdef Py_ssize_t _HEADER_BYTES

@cython.locals(head_key=bytes, subject=bytes, row=bytes, later=bytes, start=Py_ssize_t, end=Py_ssize_t)
cpdef add_delivered(UserSpace space, bytes owner, bytes name, bytes kind)
cpdef notify(UserSpace space, str user_id)
cpdef add(UserSpace space, bytes owner, bytes name, bytes kind)
cpdef bint is_late(UserSpace space, Effect effect) except -1
