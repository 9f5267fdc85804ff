cimport cython

@cython.final
cdef class Histogram:
    cdef public tuple bounds
    cdef public list counts
    cdef public double total

    @cython.locals(bucket=Py_ssize_t)
    cpdef note(self, double value, Py_ssize_t count=*)
