cimport cython

@cython.final
cdef class Rights:
    cdef readonly object caller, expire_ms, pace, principal
    cdef readonly tuple grants, roles
    cdef dict _keys, _prefixes, _resources, _users
    cdef bint _may_write

    @cython.locals(fields=tuple, names_owner=bint)
    cpdef check(self, operation, request)
    cdef _check_values(self, access, field, values)
    cdef _check_users(self, access, owner_ids)
