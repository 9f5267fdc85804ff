cimport cython

from kvraft.api.protowire cimport Writer
from kvraft.machine cimport fields
from kvraft.machine.results cimport Answer
from kvraft.machine.send_result cimport SendResult

cpdef bytes encode_answer(Answer answer)
cdef bytes _encode_user_data(revision, result)
@cython.locals(answer=Answer)
cdef _fill_list(stored, answers)
