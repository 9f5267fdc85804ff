cimport cython
from libc.stdint cimport int64_t

from kvraft.api cimport binary
from kvraft.machine.plain cimport Delivery, Outgoing, Posted
from kvraft.machine.users.core cimport effects, outbox
from kvraft.machine.users.core.space cimport UserSpace
from kvraft.machine.users.messages.deduplication cimport fingerprint

cdef Py_ssize_t _RECORD_BYTES, _REVISION_AT, _TIME_AT
cdef int64_t _HOUR_MS

@cython.locals(newest_ms=int64_t)
cpdef int64_t deadline(bytes row) except? -1
cdef _store(UserSpace space, bytes row_key, bytes row, bytes previous)
cpdef receive(UserSpace space, Delivery entry, Posted effect, int64_t arrival_revision)
cdef dict _record(UserSpace space, Delivery entry, Posted effect, Outgoing message)
cdef dict _digests(Posted effect, Outgoing message)
cdef bytes _trimmed(bytes records, int64_t through_ms, Py_ssize_t count)
