from kvraft.machine.plain cimport Recipient
from kvraft.machine.users.accounts cimport blocks
from kvraft.machine.users.auth cimport revocations
from kvraft.machine.users.core cimport group_rows, keys
from kvraft.machine.users.core.rows cimport devices_and_blocks

cdef bint _is_member(state, str group_id, str user_id) except -1
cpdef recipients(state, message, member_ids=*)
