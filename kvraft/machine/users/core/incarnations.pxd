from kvraft.machine.users.core cimport keys

cpdef bytes key(str user_id)
cpdef of(state, str user_id)
cpdef bint is_addressed(state, effect, position, message) except -1
