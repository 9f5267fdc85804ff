cimport cython

from kvraft.api.protowire cimport Writer
from kvraft.machine cimport fields
from kvraft.node.deliveries.events cimport AckConfirmed, Delivered

@cython.locals(start=Py_ssize_t)
cdef _write_event(Writer writer, event, headers)
