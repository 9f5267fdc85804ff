cimport cython
from libc.stdint cimport uint64_t

from kvraft.api.protowire cimport Writer
from kvraft.gateway.multiplexing.handle cimport PendingCall

cdef uint64_t _ACKNOWLEDGE_THROUGH_SEQ, _CALL, _CALL_ID, _CALL_METHOD, _CALL_REQUEST, _COMMANDS, _HANDLE
cdef uint64_t _SENT_MS, _TIMEOUT_MS
cdef Py_ssize_t _COMMAND_BYTES_MIN, _REQUEST_BYTES

@cython.final
cdef class Requests:
    cdef object _complete, _is_due
    cdef Writer _writer
    cdef Py_ssize_t _size_bytes

    cpdef bint is_empty(self) except -1
    cpdef add_call(self, PendingCall call, uint64_t sent_ms, uint64_t timeout_ms)
    cpdef add_acknowledgement(self, uint64_t handle, uint64_t through_seq)
    cdef _count(self, Py_ssize_t size_bytes)
    cdef _end_request(self)
