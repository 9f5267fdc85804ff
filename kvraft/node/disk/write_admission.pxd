cimport cython

cdef object _FULL, _STALLED

@cython.final
cdef class WriteAdmission:
    cdef public object measured
    cdef readonly object _blocked_since_ms, _disk, _replica
    cdef readonly dict _others

    cpdef note_fullness(self, peer, fullness)
    cdef _fullest(self)
    cpdef full_voter(self)
    cpdef refusal(self)
