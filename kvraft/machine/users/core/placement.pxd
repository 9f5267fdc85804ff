from kvraft.machine.users.core.space cimport UserSpace

cpdef bint is_sharded(UserSpace space) except -1
cpdef bint serves(UserSpace space, str owner_id) except -1
