from kvraft.machine.answers cimport encode_answer
from kvraft.machine.results cimport Answer

cdef bytes _KEY_TAG

cpdef bytes fingerprint_of(bytes data, bytes key)
cpdef remember(state, command, bytes fingerprint, Answer answer, clock_ms)
