from kvraft.machine.users.core cimport keys, quotas
from kvraft.machine.users.core.space cimport UserSpace
from kvraft.machine.users.history cimport sizes
from kvraft.machine.users.history.history_rows cimport Place, decode_thread, direct, group_log

cpdef refusal(UserSpace space, str sender_id, str user_id, str group_id, size_bytes)
cpdef bint is_nearly_full(state, level, Place log) except -1
cpdef note_if_nearly_full(UserSpace space, Place log)
