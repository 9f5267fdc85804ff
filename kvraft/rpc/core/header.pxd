cimport cython

from kvraft.machine cimport fields
from kvraft.machine.protowire cimport Writer

@cython.final
cdef class ResponseHeaders:
    cdef object _address_book, _cluster_id, _encoded, _encoded_for, _node

cpdef bytes header_field(bytes header, revision)
