cimport cython

from kvraft.machine.users.core.effects cimport Effect
from kvraft.machine.users.core.space cimport UserSpace
from kvraft.machine.users.history cimport entries, packing, sizes, unread
from kvraft.machine.users.history.history_rows cimport Place, Thread, decode_thread, direct, encode_entry, group_view

@cython.locals(place=Place, thread=Thread)
cpdef add_direct(UserSpace space, str user_id, str peer_id, Effect effect, bint is_own)
@cython.locals(place=Place, view=Thread)
cpdef show(UserSpace space, str user_id, str group_id, Thread log, bint is_own)
cdef _move_to_front(UserSpace space, Place place, Thread view, revision, arrival)
cdef _append(UserSpace space, Place place, Thread log, tuple limits, kind, Effect effect)
