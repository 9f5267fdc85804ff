# The numbers are Python integers, so that a value out of range fails as it does in the interpreter.

cimport cython

cdef Py_ssize_t _BUSY_QUEUE_BYTES, _ENTRY_BYTES
cdef bytes _PADDING

@cython.final
cdef class QueueRow:
    cdef public object next_seq, due_ms, live, live_bytes, ack_floor, acked, default_from_seq
    cdef public object expired, collapsed, dead, purged, scheduled, scheduled_bytes, dead_letters
    cdef public object suspect_seq, attempts, skipped, skipped_after_seq, skipped_through_seq, push, dropped
    cdef public object indexed

    cpdef bytes encode(self)

cpdef QueueRow decode_queue(bytes row)

@cython.final
cdef class EntryRow:
    cdef public object size_bytes, revision, accept_ms, expire_ms, request_receipt, own_expiry
    cdef public object body_id, dead_ms, attempts
    cdef public str body_owner, collapse_key, reason
    cdef public bytes message, sources
    cdef public object was_scheduled, is_expendable, locator

    cpdef bytes encode(self)

@cython.locals(owner=Py_ssize_t, key=Py_ssize_t, reason=Py_ssize_t, flags=Py_ssize_t)
@cython.locals(key_at=Py_ssize_t, reason_at=Py_ssize_t, message_at=Py_ssize_t)
cpdef EntryRow decode_entry(bytes row)
cpdef bytes with_locator(bytes row, locator)
