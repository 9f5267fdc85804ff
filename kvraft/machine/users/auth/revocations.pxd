cimport cython

from kvraft.api cimport binary
from kvraft.machine.users.core cimport keys

cdef dict _KEYS
cdef Py_ssize_t _DIGEST_BYTES

cpdef bytes digest(str user_id, str device_id=*)
cdef bytes _key(str user_id)
@cython.locals(name=str)
cpdef bint rights_changed(state, caller) except -1
cpdef revision_of(state, str user_id)
cpdef suspension_end_ms(state, str user_id, clock_ms)
cpdef bint is_erased_member(state, str user_id, join_revision) except -1
cpdef bint is_erased_since(state, str user_id, accept_ms, revision) except -1
