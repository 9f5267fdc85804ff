from libc.stdint cimport int64_t, uint64_t

from kvraft.api cimport binary

cdef bytes _BODY, _END, _GROUP, _OWNED, _SENT, _SHARED_BODY, _USER
cdef dict _GROUP_KEYS, _USER_KEYS
cdef Py_ssize_t _SLOT_BYTES

cdef bytes _slot(bytes name)
cdef bytes _owned(bytes kind, str owner)
cpdef bytes user_key(str user_id)
cpdef bytes blocked_key(str user_id, str other)
cpdef bytes session_key(str user_id, str device_id)
cpdef bytes queue_key(str user_id, str device_id)
cpdef bytes entry_key(bytes queue, uint64_t seq)
cpdef uint64_t seq_of_row(bytes row_key) except? 0
cpdef bytes collapse_row_key(bytes queue, str collapse_key)
cpdef bytes source_usage_key(bytes queue, bytes source)
cpdef bytes group_key(str group_id)
cpdef bytes member_key(str group_id, str user_id)
cpdef bytes body_key(str owner, uint64_t body_id)
cpdef bytes body_references_key(bytes body)
cpdef tuple sent_keys(int64_t generation, kind, str destination, str sender_id, str message_id)
cdef bytes _sent_key(int64_t generation, bytes suffix)
cpdef bytes rights_change_key(str principal)
