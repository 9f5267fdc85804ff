cimport cython

from kvraft.machine.results cimport Answer
from kvraft.machine.send_result cimport SendResult

@cython.locals(answer=Answer)
cdef _fill_list(stored, answers)
