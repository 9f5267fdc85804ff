cimport cython

from kvraft.machine.protowire cimport Writer
from kvraft.machine.results cimport Answer
from kvraft.machine.send_result cimport SendResult
from kvraft.rpc.call_group cimport CallGroup

@cython.final
cdef class _Write:
    cdef CallGroup group
    cdef object stream, request
    cdef bytes command
    cdef Py_ssize_t work

@cython.final
cdef class BatchedWrites:
    cdef object _node, _headers
    cdef dict _listed
    cdef list _single
    cdef Py_ssize_t _in_flight

    @cython.locals(
        write=_Write, growing=list, command=bytes, work=Py_ssize_t, accepted=Py_ssize_t,
        size_bytes=Py_ssize_t, taken_bytes=Py_ssize_t, room_bytes=Py_ssize_t,
    )
    cpdef accept(self, operation, CallGroup group, list requests)
    @cython.locals(write=_Write, taken=list, work=Py_ssize_t, size_bytes=Py_ssize_t)
    cdef _submit_lists(self, list writes, bint grows_state)
    @cython.locals(write=_Write, writer=Writer, group=CallGroup)
    cdef _propose(self, list writes, Py_ssize_t work, bint grows_state)
    @cython.locals(write=_Write, group=CallGroup)
    cpdef _answer_some(self, dict waiting, bint grows_state, outcomes)
    @cython.locals(write=_Write, group=CallGroup)
    cpdef _answer_rest(self, dict waiting, bint grows_state, outcome, stages)
    @cython.locals(write=_Write, group=CallGroup)
    cpdef _answer(self, list writes, groups, bint grows_state, outcome, stages)
    @cython.locals(write=_Write, writer=Writer, header=bytes)
    cdef _respond(self, list writes, answers)
    cdef _release(self, _Write write)

cpdef bytes encode_response(request, Answer answer, bytes header, Writer writer)
