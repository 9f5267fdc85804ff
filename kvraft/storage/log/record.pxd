cimport cython

cpdef Py_ssize_t record_bytes(Py_ssize_t length_bytes) except -1
@cython.locals(count=Py_ssize_t, first=Py_ssize_t, start=Py_ssize_t)
cpdef Py_ssize_t count_zero_sectors(body, Py_ssize_t offset) except -1
cdef bytes _chain(bytes previous_chain, header, body)
