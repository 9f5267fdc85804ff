cimport cython
from libc.stdint cimport uint64_t

from kvraft.machine.protowire cimport Reader

cdef uint64_t _INT32_MAX, _VIEW_MAX, _SECONDS_MAX, _NANOS_MAX

@cython.final
cdef class Put:
    cdef public bytes key, value

@cython.final
cdef class Outgoing:
    cdef public bytes encoded
    cdef public str message_id, sender_id, sender_device_id, user_id, group_id
    cdef public object content_type
    cdef public bytes payload
    cdef public object media
    cdef public str conversation_id
    cdef public bint request_receipt
    cdef public object view
    cdef public bint keep_history, copy_to_sender
    cdef public object disappear_ms, attachment

@cython.final
cdef class Acknowledgement:
    cdef public str user_id, device_id
    cdef public object epoch, through_seq
    cdef public list seqs

cpdef Outgoing outgoing(message)
@cython.locals(reader=Reader, outer=Py_ssize_t)
cpdef list of_command(bytes encoded, Py_ssize_t count)
@cython.locals(reader=Reader)
cpdef list of_write_batch(bytes encoded, Py_ssize_t count)
cpdef Outgoing of_send_request(request)
@cython.locals(outer=Py_ssize_t)
cdef list _repeated(Reader reader, int number, int user_data)
@cython.locals(outer=Py_ssize_t, command=object)
cdef _command(Reader reader, int user_data)
@cython.locals(outer=Py_ssize_t, command=object)
cdef _user_data(Reader reader)
@cython.locals(outer=Py_ssize_t, message_end=Py_ssize_t, message=Outgoing)
cdef _outgoing(Reader reader)
