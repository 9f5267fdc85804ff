cimport cython

from kvraft.api.protowire cimport Writer, field_size
from kvraft.machine cimport fields, plain
from kvraft.machine.results cimport Answer, UserDataResult
from kvraft.machine.send_result cimport SendResult
from kvraft.rpc.commands cimport responses
from kvraft.rpc.core.header cimport header_field
from kvraft.rpc.kv.kv_requests cimport write_put
from kvraft.rpc.kv.key_values cimport write_row
from kvraft.rpc.users.messages cimport message_requests

@cython.final
cdef class ListBuilder:
    cdef object _batch, _commands, _request_id
    cdef Writer _writer
    cdef bint _checks_permissions
    cdef Py_ssize_t _position, _start, puts, sends, work
    cdef list _scanned, freeing

    @cython.locals(bytes_left=Py_ssize_t)
    cpdef bint step(self, state) except -1
    cpdef tuple result(self)
    cdef _add_put(self, bytes key, bytes value)
    cdef _add_plain_send(self, position, plain.Outgoing message)
    cdef Py_ssize_t _add_any(self, position, state) except -1

cdef tuple _content(command)
cdef bint _is_valid_put(bytes key, bytes value)
@cython.locals(answer=Answer)
cpdef bytes write_results(commands, answers, call)
cdef _write_user_data(Writer writer, int number, bytes response)
cpdef bytes read_results(keys, rows)
