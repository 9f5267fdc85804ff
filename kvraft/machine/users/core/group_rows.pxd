from kvraft.machine.users.core cimport keys

cpdef join_revision(state, str group_id, str user_id)
