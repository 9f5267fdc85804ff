from kvraft.machine.send_result cimport SendResult

cdef class Answer:
    cdef public object revision, result

cpdef returned_bytes(result)
