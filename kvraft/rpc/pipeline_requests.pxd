cimport cython

from kvraft.machine cimport plain
from kvraft.machine.protowire cimport Writer, field_size
from kvraft.machine.results cimport Answer
from kvraft.machine.send_result cimport SendResult
from kvraft.rpc.users cimport message_requests

@cython.locals(builder=_ListBuilder)
cpdef tuple write_command(batch, state)

@cython.final
cdef class _ListBuilder:
    cdef object _commands, _pending, _state
    cdef Writer _writer
    cdef bint _checks_permissions, _has_pending
    cdef Py_ssize_t _start, puts, sends, work
    cdef list freeing

    cdef add(self, position, scanned)
    cdef bytes finish(self)
    cdef _flush(self)
    @cython.locals(size=Py_ssize_t)
    cdef _add_plain_put(self, plain.Put put)
    cdef _add_plain_send(self, position, plain.Outgoing message)
    cdef _add_any(self, position, command)

cdef bint _is_valid_put(bytes key, bytes value)
@cython.locals(answer=Answer, writer=Writer)
cpdef write_results(response, commands, answers)
@cython.locals(written=Py_ssize_t, user_data=Py_ssize_t, sent=Py_ssize_t)
cdef _write_sent(Writer writer, SendResult result)
