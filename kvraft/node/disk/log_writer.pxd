cimport cython

from kvraft.metrics.histogram cimport Histogram

@cython.final
cdef class LogWriter:
    cdef readonly Histogram seconds
    cdef readonly double ended_s, last_s
    cdef double _began_s
    cdef Py_ssize_t _jobs
    cdef tuple _appending
    cdef list _queued
    cdef object _log, _loop, _on_failure, _thread, _worker

    cpdef append(self, write, on_done)
    cdef _end_append(self, write, on_done, thread)
    cdef _start_queued(self)
