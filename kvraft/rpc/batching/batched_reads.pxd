cimport cython

from kvraft.api.protowire cimport Writer
from kvraft.machine cimport fields
from kvraft.machine.records cimport has_deadline
from kvraft.rpc.admission cimport policy
from kvraft.rpc.batching.call_group cimport CallGroup
from kvraft.rpc.core.header cimport header_field
from kvraft.rpc.kv.key_values cimport write_row

@cython.final
cdef class BatchedReads:
    cdef object _headers, _node
    cdef list _collected
    cdef Py_ssize_t _in_flight

    @cython.locals(answer=object)
    cdef _read(self, CallGroup group, list gets, bytes header, refusal)

cdef bytes _response(bytes header, bytes key, bytes row)
