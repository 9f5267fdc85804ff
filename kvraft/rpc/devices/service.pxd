cimport cython

from kvraft.rpc.devices.device cimport Device
from kvraft.rpc.devices.output cimport Output

@cython.final
cdef class _Stream:
    cdef readonly object connection, host, lease_id
    cdef readonly Output output
    cdef readonly object _calls, _gateway, _is_deposed, _needs_heartbeat, _opening, _silent_ticks, _unused_ticks
    cdef readonly object _number, _turns
    cdef readonly dict _devices, _due

    @cython.locals(device=Device)
    cdef _execute(self, command, tuple validity)
