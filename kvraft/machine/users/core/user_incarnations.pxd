from kvraft.api cimport binary
from kvraft.machine.plain cimport Posted
from kvraft.machine.users.core cimport keys

cdef dict _KEYS

cpdef bytes key(str user_id)
cpdef of(state, str user_id)
cpdef bint is_addressed(state, Posted effect, Py_ssize_t position) except -1
