cimport cython

from kvraft.api.protowire cimport Reader, Writer
from kvraft.machine cimport fields
from kvraft.machine.plain cimport is_read_event, sender_of
from kvraft.machine.users.core.space cimport Touched
from kvraft.machine.users.history cimport conversations
from kvraft.node.deliveries.acknowledgements cimport Acknowledged, Gathering
from kvraft.node.deliveries.attachment cimport Attachment
from kvraft.node.deliveries.events cimport AckConfirmed, Delivered

cdef bytes _ephemeral_delivery(bytes message, accept_ms)

cdef class DeliveryHub:
    cdef public object limit
    cdef readonly dict _by_device, _delivered, _streams, reaction_devices
    cdef readonly list _delays
    cdef set _watching
    cdef Gathering _gathering
    cdef readonly object _delays_counted, _is_shut, _now_ms, _replica, _stalled, _proposals_in_flight
    cdef object _receipts, _stale_delays

    @cython.locals(attachment=Attachment)
    cpdef publish(self, Touched touched)
    @cython.locals(attachment=Attachment, known=list)
    cpdef check_own_write(self, device, key)
    cpdef tick(self, now_ms, bint has_proposals=*)
    cpdef notify(self, str user_id)
    @cython.locals(attachment=Attachment)
    cdef _publish_receipt(self, device, bytes event)
    cdef _hand_over_receipt(self, Attachment attachment, bytes event)
    @cython.locals(attachment=Attachment)
    cdef _end_all(self, list attachments, ending)
    cdef _end_if_detached(self, Attachment attachment)
    cdef bint _is_attached(self, Attachment attachment) except -1
    @cython.locals(attachment=Attachment)
    cdef _applied(self, Acknowledged item, response)
