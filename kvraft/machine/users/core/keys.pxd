cdef bytes _END, _GROUP, _OWNED, _SENT, _USER

cdef bytes _slot(bytes name)
cdef bytes _owned(bytes kind, str owner)
cpdef bytes session_key(str user_id, str device_id)
cpdef bytes entry_key(bytes queue, seq)
cpdef tuple sent_keys(generation, kind, str destination, str sender_id, str message_id)
cpdef bytes blocked_key(str user_id, str other)
cpdef bytes collapse_row_key(bytes queue, str collapse_key)
