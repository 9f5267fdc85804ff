from libc.stdint cimport uint64_t

from kvraft.machine.users.core.space cimport UserSpace
from kvraft.machine.users.history.entry_blocks cimport Block, is_block
from kvraft.machine.users.history.history_rows cimport Entry, Place, decode_entry

cpdef Entry find(state, Place log, revision)
cdef tuple _row_from(state, Place log, revision)
cpdef append(UserSpace space, Place log, uint64_t revision, bytes encoded)
