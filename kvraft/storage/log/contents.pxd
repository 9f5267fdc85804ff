cimport cython

from kvraft.raft.types cimport Entry

@cython.locals(entry=Entry, entries=tuple)
cpdef bytes encode_write(write, previous_term)
