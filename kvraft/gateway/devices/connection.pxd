cimport cython
from libc.stdint cimport uint64_t

from kvraft.api.protowire cimport Reader
from kvraft.gateway.devices.outbox cimport Outbox
from kvraft.gateway.multiplexing.handle cimport Handle, PendingCall

cdef uint64_t _ACKNOWLEDGE_THROUGH_SEQ, _CALLS, _CALL_ID, _CALL_METHOD, _CALL_REQUEST

cdef class Connection(Handle):
    cdef object _caller, _cells, _meters, _shared, _transport, _writes
    cdef object _control_s, _error, _hello, _refresh, _time_offset_s, _watched
    cdef object _reading, _room, _starter, _waiting
    cdef uint64_t _acknowledged_seq, _delivered_seq, _last_call_id
    cdef Py_ssize_t _running_reads
    cdef bint _has_ephemeral_receipts, _is_background_unsent, _lacks_receipts
    cdef double _caught_up_s, _timeout_s, _wait_s
    cdef Outbox _outbox
    cdef list _reads

    cdef _on_acknowledgement(self, uint64_t through_seq)
    cdef _on_call_id(self, uint64_t call_id)
    @cython.locals(age_s=double, now_s=double)
    cdef double _arrival_s(self) except? -1
    cdef bint _has_room(self) except -1
    cdef bint _may_start(self, double arrived_s) except -1
    cdef _admit_now(self, call_id, method, bytes request, double arrived_s)
    cdef bint _is_checked(self, method) except -1
    cdef _accept(self, call_id, method, bytes request, double arrived_s, checked)
    cdef _start_reads(self)
    @cython.locals(call=PendingCall)
    cpdef on_response(self, call_id, bytes frame)
    cpdef on_delivery(self, uint64_t seq, bytes frame)
    cdef _relay(self, bytes frame)
    cdef _forget(self, PendingCall call)
