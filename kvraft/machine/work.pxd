from libc.stdint cimport int64_t

cpdef int64_t ahead_for_queues(int64_t count) except -1
cpdef int64_t of_row(row) except -1
