from libc.stdint cimport uint64_t

from kvraft.api cimport binary
from kvraft.machine.users.core cimport keys, placement
from kvraft.machine.users.core.space cimport UserSpace

cpdef add(UserSpace space, str owner, bytes message, references)
cdef bytes _count_row(uint64_t references)
cdef _next_id(UserSpace space, str owner)
cpdef bytes read_encoded(state, str owner, uint64_t body_id)
cpdef release(UserSpace space, str owner, uint64_t body_id)
