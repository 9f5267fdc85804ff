from kvraft.api.protowire cimport Writer
from kvraft.machine cimport fields
from kvraft.node.deliveries.attachment cimport Attachment

cdef class Acknowledged:
    cdef public Attachment attachment
    cdef public object through_seq
    cdef public dict refusals, seqs

    cpdef add(self, through_seq, seqs, refusals)
    cpdef write(self, Writer writer)

cdef class Gathering:
    cdef public object due_ms
    cdef dict _acknowledged
    cdef list _failed
    cdef object _messages
