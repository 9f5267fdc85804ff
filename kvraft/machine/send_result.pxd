cimport cython
from libc.stdint cimport int64_t

from kvraft.api cimport binary
from kvraft.api.binary cimport Layout
from kvraft.api.protowire cimport Writer
from kvraft.machine cimport fields

cdef Layout _DEVICE, _HEAD

@cython.final
@cython.freelist(2)
cdef class _Head:
    cdef public bint is_duplicate
    cdef public int64_t outcome, revision, accept_ms, queued_devices

@cython.final
@cython.freelist(2)
cdef class _Device:
    cdef public bint is_full
    cdef public int64_t seq, names_bytes

@cython.final
cdef class SendResult:
    cdef public bytes packed

    cpdef add_device(self, str device_id, seq, str user_id=*)
    @cython.locals(first=_Device)
    cpdef int64_t work(self) except -1
    cdef _Head _head(self)
    cpdef bytes response(self, request)

cpdef SendResult accepted(int64_t outcome, int64_t revision, int64_t accept_ms, int64_t queued_devices)
