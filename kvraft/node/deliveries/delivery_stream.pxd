cimport cython

from kvraft.node.deliveries.attachment cimport Attachment
from kvraft.node.deliveries.events cimport Delivered

cdef class DeliveryStream:
    cdef public object connection, due, on_ready
    cdef public dict attachments
    cdef public bint has_ended, was_interrupted
    cdef object _on_close, _queue, _stalled
    cdef readonly Py_ssize_t _queued_bytes

    @cython.locals(attachment=Attachment)
    cpdef take(self)
    cpdef queue(self, event)
    cpdef mark(self, attachment)
