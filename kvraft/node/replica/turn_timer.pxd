cimport cython

@cython.final
cdef class TurnTimer:
    cdef object _clock, _faults, _machine, _page_faults, _scan_work, _slow_steps_s
    cdef double _began_s, _end_s, _slow_read_s, _slow_until_s, _step_s
