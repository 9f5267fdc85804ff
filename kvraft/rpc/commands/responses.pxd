from kvraft.machine.results cimport Answer, UserDataResult
from kvraft.machine.send_result cimport SendResult
from kvraft.rpc.core.header cimport header_field

cpdef bytes body(request, Answer answer)
cpdef bint is_empty(Answer answer) except -1
cpdef revision_of(Answer answer)
cpdef bytes unary(request, Answer answer, bytes header)
