cimport cython

from kvraft.api.protowire cimport Writer, field_size
from kvraft.machine cimport fields, plain
from kvraft.machine.results cimport Answer
from kvraft.machine.send_result cimport SendResult
from kvraft.rpc.users.messages cimport message_requests

@cython.locals(builder=ListBuilder)
cpdef tuple write_command(batch, state)

@cython.final
cdef class ListBuilder:
    cdef object _batch, _commands, _request_id, _pending
    cdef Writer _writer
    cdef bint _checks_permissions, _has_pending, _has_steps
    cdef Py_ssize_t _position, _start, puts, sends, work
    cdef list _scanned, freeing

    @cython.locals(bytes_left=Py_ssize_t)
    cpdef bint step(self, state) except -1
    cpdef tuple result(self)
    cdef _flush(self)
    @cython.locals(size=Py_ssize_t)
    cdef _add_plain_put(self, plain.Put put)
    cdef _add_plain_send(self, position, plain.Outgoing message)
    cdef _add_any(self, position, command, state)

cdef bint _is_valid_put(bytes key, bytes value)
@cython.locals(answer=Answer, writer=Writer)
cpdef write_results(response, commands, answers)
@cython.locals(written=Py_ssize_t, user_data=Py_ssize_t, sent=Py_ssize_t)
cdef _write_sent(Writer writer, SendResult result)
