cimport cython
from libc.stdint cimport int64_t

from kvraft.machine.plain cimport Order
from kvraft.machine.users.core cimport placement
from kvraft.machine.users.core.effects cimport Effect
from kvraft.machine.users.core.space cimport UserSpace
from kvraft.machine.users.history cimport (
    entries, journal, packing, recent, retention, retention_limits, sizes, unread
)
from kvraft.machine.users.history.history_rows cimport (
    Place, Thread, decode_thread, direct, encode_entry, group_log, group_view
)

@cython.locals(thread=Thread)
cpdef add_direct(UserSpace space, str user_id, str peer_id, Effect effect, bint is_own)
@cython.locals(thread=Thread)
cpdef add_imported(UserSpace space, Place place, Effect effect, messages, bint is_read)
cpdef _keep_for_sender(UserSpace space, user_ids, Effect effect)
@cython.locals(log=Thread, order=Order)
cpdef add_to_group(UserSpace space, Effect effect)
@cython.locals(view=Thread)
cpdef extend_view(UserSpace space, str user_id, str group_id, Thread log, bint is_own)
cdef _move_to_front(UserSpace space, Place place, Thread view, int64_t revision, int64_t arrival)
@cython.locals(count=int64_t, number=int64_t, size_bytes=int64_t)
cdef int64_t _append(UserSpace space, Place place, Thread log, tuple limits, int64_t kind, Effect effect) except? -1
