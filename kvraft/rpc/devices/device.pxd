cimport cython

from kvraft.node.deliveries.delivery_stream cimport DeliveryStream
from kvraft.node.deliveries.events cimport Delivered
from kvraft.rpc.admission cimport policy
from kvraft.rpc.admission.calls cimport Call

cdef class Device:
    cdef public object carrier, device_id, epoch, handle, user_id
    cdef public Call call
    cdef public list own_writes
    cdef public bint is_abandoned, is_open
    cdef public Py_ssize_t unfinished
    cdef public object _acknowledged_seq, _delivered_seq, _received_seq, _reported_seq, _taken_seq
    cdef public object _closes_session, _ending, _reachability, _tasks
    cdef public DeliveryStream _deliveries

    cpdef finish(self)
    cpdef drain(self, tuple validity)
    cpdef on_acknowledgement(self, through_seq)
    cpdef acknowledge(self, through_seq)
    cdef _submit_acknowledgement(self)
