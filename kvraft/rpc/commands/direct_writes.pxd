from kvraft.machine.results cimport Answer
from kvraft.node.admission.submissions cimport Submission
from kvraft.rpc.admission cimport policy
from kvraft.rpc.commands cimport responses

cdef class DirectWrite(Submission):
    cdef object request

    cpdef submit(self, node, operation, request, call, mode)
    cpdef response(self, outcome, bytes header)
    cpdef bytes encode(self, Answer answer, bytes header)
