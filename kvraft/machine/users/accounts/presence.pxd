cimport cython

from kvraft.api cimport binary
from kvraft.api.protowire cimport Writer
from kvraft.machine cimport fields
from kvraft.machine.users.core cimport keys

cdef dict _DECODED
cdef Py_ssize_t _LOOKUPS_MAX

@cython.final
cdef class _User:
    cdef list device_ids
    cdef object offline, visibility

@cython.locals(user=_User)
cpdef presence(state, str user_id, str viewer_id)
cdef bint _is_visible(state, str user_id, _User user, str viewer_id) except -1
cdef bint _has_session(state, str user_id, _User user) except -1
cpdef write(Writer writer, int number, str user_id, seen, bint is_unavailable)
cpdef bytes encoded(state, user_ids, str viewer_id, unavailable_ids)
