from kvraft.machine.answers cimport encode_answer
from kvraft.machine.results cimport Answer

cdef bytes _KEY_TAG

cpdef bytes fingerprint_of(bytes data, bytes key)
cpdef remember(state, command, bytes fingerprint, Answer answer, clock_ms, bint is_of_owner)
cpdef bytes limited_row(bytes fingerprint, Answer answer, bint is_of_owner)
