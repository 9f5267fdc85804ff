cimport cython

from kvraft.api.protowire cimport Writer
from kvraft.machine cimport fields

@cython.final
cdef class ResponseHeaders:
    cdef object _address_book, _cluster_id, _encoded, _encoded_for, _node

cpdef bytes header_field(bytes header, revision)
