cimport cython

from kvraft.machine.users.core.space cimport UserSpace
from kvraft.machine.users.history.entry_blocks cimport Block, Builder, is_block
from kvraft.machine.users.history.history_rows cimport Entry, Place, Thread, decode_entry, decode_thread

cpdef note_append(UserSpace space, Place place, Thread log)
@cython.locals(builder=Builder, merged=list, found=tuple)
cdef _merge(UserSpace space, Place place, list rows)
cdef _store(UserSpace space, Builder builder, list merged)
