cimport cython

from kvraft.machine.protowire cimport Writer

cdef class SendResult:
    cdef public bytes packed

    cpdef add_device(self, str device_id, seq, str user_id=*)
    @cython.locals(header=Py_ssize_t)
    cpdef write_for_sender(self, Writer writer, bytes header_fields=*)

cpdef SendResult accepted(outcome, revision, accept_ms, queued_devices)
