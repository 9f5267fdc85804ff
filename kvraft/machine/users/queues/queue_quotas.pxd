cimport cython
from libc.stdint cimport int64_t

from kvraft.api cimport binary
from kvraft.api.binary cimport Layout
from kvraft.machine.users.core cimport keys
from kvraft.machine.users.core.space cimport UserSpace
from kvraft.machine.users.queues.queue_rows cimport QueueRow, used_bytes, used_messages

cdef Py_ssize_t _SOURCE_BYTES
cdef dict _GROUPS, _JOB_SENDERS, _SENDERS
cdef Layout _USAGE
cdef bytes _UNUSED

@cython.final
@cython.freelist(2)
cdef class Usage:
    cdef public int64_t messages, size_bytes

cpdef bytes sources_of(str sender_id, str group_id)
cpdef bytes job_sources(str sender_id)
cdef bytes _source(dict cache, str kind, str name)
cpdef Usage decode(bytes row)
@cython.locals(more_messages=int64_t, more_bytes=int64_t, free_messages=int64_t, free_bytes=int64_t, whole=int64_t)
cpdef bint have_room(state, bytes queue_key, QueueRow queue, bytes sources, int64_t percent, tuple growth) except -1
cpdef bint takes_jobs(state, tuple device, QueueRow queue) except -1
cpdef bint has_room_for_job(state, QueueRow queue, int64_t size_bytes) except -1
@cython.locals(more_messages=int64_t, more_bytes=int64_t, own_jobs=int64_t)
cpdef bint is_within_job_share(state, bytes queue_key, QueueRow queue, bytes sources, tuple growth) except -1
cpdef add(UserSpace space, bytes queue_key, bytes sources, int64_t messages, int64_t size_bytes)
cdef bytes _usage_key(bytes queue_key, bytes sources, Py_ssize_t position)
