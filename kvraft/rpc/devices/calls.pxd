cimport cython

from kvraft.rpc.admission cimport policy
from kvraft.rpc.commands.direct_writes cimport DirectWrite
from kvraft.rpc.devices cimport own_writes
from kvraft.rpc.devices.device cimport Device

@cython.final
cdef class _Writes:
    cdef Py_ssize_t count
    cdef bint is_interrupted
    cdef object options

cdef class _Write(DirectWrite):
    cdef object _meter, _running, _variables, call_id
    cdef Device device
    cdef _Writes siblings

    cdef join(self, _Writes siblings)
    cpdef bint is_cancelled(self) except -1
    cdef begin(self, Device device, call_id, meter)
    cdef end(self, outcome, stages)

@cython.final
cdef class DeviceCalls:
    cdef object _history, _host, _node
    cdef dict _methods, _writes

    cdef bint _advance(self, Device device, call_id, method, bytes encoded) except -1
    @cython.locals(write=_Write, writes=_Writes)
    cdef _accept(self, Device device, call_id, method, request, deadline_ms)
    @cython.locals(write=_Write, writes=_Writes)
    cpdef _on_ended(self, list ended, outcomes, stages)

cdef _name_sender(message, device)
