from kvraft.machine.users.core cimport keys

cpdef scope(state, str user_id, blocked, str other)
cpdef bint rejects(state, str user_id, message) except -1
cpdef bint is_between(state, str one, str other) except -1
