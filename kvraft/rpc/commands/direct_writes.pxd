from kvraft.api.protowire cimport Writer
from kvraft.machine.results cimport Answer, UserDataResult
from kvraft.machine.send_result cimport SendResult
from kvraft.node.admission.submissions cimport Submission
from kvraft.rpc.admission cimport policy
from kvraft.rpc.core.header cimport header_field

cdef class DirectWrite(Submission):
    cdef object request

    cpdef submit(self, node, operation, request, call, mode)
    cpdef response(self, outcome, bytes header)

cdef bytes _encoded(request, Answer answer, bytes header)
