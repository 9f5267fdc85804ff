cimport cython

from kvraft.machine.users.history_rows cimport Place, Thread, decode_thread, direct, encode_entry, group_view
from kvraft.machine.users.space cimport UserSpace

@cython.locals(place=Place, thread=Thread)
cpdef add_direct(UserSpace space, str user_id, str peer_id, bytes message, bint is_own)
@cython.locals(place=Place, view=Thread)
cpdef show(UserSpace space, str user_id, str group_id, Thread log, bint is_own)
cpdef move_to_front(UserSpace space, Place place, Thread view)
cdef _append(UserSpace space, Place place, Thread log, tuple limits, kind, bytes message)
