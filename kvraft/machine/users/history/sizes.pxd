cimport cython

from kvraft.machine.users.core.space cimport UserSpace
from kvraft.machine.users.history.history_rows cimport Entry, Place, Thread

cpdef list usage(state, bytes owner)
cpdef quota_of(state, Place place)
cpdef full_pool(state, bytes owner, quota)
cpdef add(UserSpace space, Place place, Thread log, change)
@cython.locals(pools=list)
cdef _charge(UserSpace space, Place place, Thread log, before, bint is_known)
cdef _rank(blocks)
cpdef bytes rank_key(Place place, Thread log, blocks)
