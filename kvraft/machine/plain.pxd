cimport cython
from libc.stdint cimport int64_t, uint64_t

from kvraft.api.protowire cimport Reader, Writer
from kvraft.machine cimport fields

cdef uint64_t _INT32_MAX, _INT64_MAX, _VIEW_MAX, _SECONDS_MAX, _NANOS_MAX
cdef int _EVENT

@cython.final
cdef class Put:
    cdef public bytes key, value

@cython.final
@cython.no_gc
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
    cdef public int64_t disappear_ms
    cdef public object attachment
    cdef public uint64_t read_revision
    cdef public bint has_receipt
    cdef public uint64_t reply_to_revision
    cdef public bint silent
    cdef public str scope_group_id
    cdef public bint system, first_receipt_only

@cython.final
@cython.no_gc
cdef class Times:
    cdef public int64_t due_ms, expire_ms

@cython.final
@cython.freelist(8)
@cython.no_gc
cdef class Recipient:
    cdef public str user_id
    cdef public tuple device_ids
    cdef public bint is_blocking

@cython.final
@cython.no_gc
cdef class Acknowledgement:
    cdef public str user_id, device_id
    cdef public object epoch, through_seq
    cdef public list seqs

@cython.final
@cython.no_gc
cdef class MarkRead:
    cdef public str user_id, peer_id, group_id
    cdef public object through_revision
    cdef public str device_id
    cdef public bint suppress_receipt

@cython.final
cdef class Order:
    cdef public int64_t due_ms, expire_ms
    cdef public str collapse_key
    cdef public bint honors_blocks
    cdef public str device_id
    cdef public int64_t log_number, log_floor_revision, log_messages_from
    cdef public bint is_expendable, is_kept
    cdef public str needed_by
    cdef public bint first_receipt_only
    cdef public object conversations, revisions

@cython.final
@cython.no_gc
cdef class Marker:
    cdef public int64_t after_revision
    cdef public bint notifies
    cdef public object blocked_ids, spans

@cython.final
@cython.no_gc
cdef class Posted:
    cdef public bytes encoded
    cdef public list owner_ids
    cdef public int64_t revision, clock_ms
    cdef public Outgoing message
    cdef public list incarnations
    cdef public str kind
    cdef public object body
    cdef public bint has_copy

    cpdef Posted sender_copy(self)

@cython.final
@cython.no_gc
cdef class Delivery:
    cdef public int64_t source, destination
    cdef public uint64_t seq
    cdef public Posted effect
    cdef public bint is_urgent, has_previous_seq
    cdef public uint64_t previous_seq

@cython.final
cdef class Confirmation:
    cdef public int64_t source, destination
    cdef public uint64_t seq

@cython.final
@cython.freelist(2)
@cython.no_gc
cdef class Scanned:
    cdef public list commands
    cdef public bint is_list, is_whole
    cdef public str principal
    cdef public bint is_operator
    cdef public object rights_revision, foreign_revision

cpdef Outgoing outgoing(message)
cpdef bytes encoded_body(str kind, body)
cdef _write_order(Writer writer, Order order)
cdef _write_marker(Writer writer, Marker marker)
cpdef Outgoing read_event(int64_t revision, MarkRead request, uint64_t through_revision)
cpdef bytes delivered_event(int64_t revision, str user_id, str name, uint64_t through_revision)
cdef bytes _marker_event(Outgoing event, int kind, uint64_t through_revision)
cpdef str sender_of(bytes encoded)
cpdef bint is_read_event(bytes encoded) except -1
cpdef bint is_silent(Reader reader) except -1
cpdef Scanned scan(bytes encoded)
cdef _scan(Reader reader, Scanned scanned)
cpdef parse(bytes data, Scanned scanned)
cpdef list of_command(bytes encoded, Py_ssize_t count)
cpdef list of_write_batch(bytes encoded, Py_ssize_t count)
cpdef Outgoing of_send_request(request)
cdef list _repeated(Reader reader, int number, int user_data)
@cython.locals(outer=Py_ssize_t, command=object)
cdef _command(Reader reader, int user_data)
@cython.locals(outer=Py_ssize_t, command=object)
cdef _user_data(Reader reader)
@cython.locals(request=MarkRead)
cdef MarkRead _mark_read(Reader reader)
cdef Outgoing _send(Reader reader)
@cython.locals(message=Outgoing)
cdef Outgoing _blank_message()
cdef Outgoing _message(Reader reader, int number)
@cython.locals(outer=Py_ssize_t, command=object)
cdef _cell(Reader reader)
@cython.locals(entry=Delivery)
cdef Delivery _delivery(Reader reader)
@cython.locals(effect=Posted, outer=Py_ssize_t)
cdef Posted _effect(Reader reader)
@cython.locals(order=Order)
cdef Order _order(Reader reader)
cdef bint _leave_time(Reader reader, Py_ssize_t outer) except -1
cdef bint _leave_receipt(Reader reader, Py_ssize_t outer, str sender_id) except -1
cdef _write_envelope(Writer writer, Outgoing message)
@cython.locals(message=Outgoing, writer=Writer)
cpdef Outgoing receipt(str receipt_id, tuple device, str user_id, list message_ids, time_ms, bint has_field)
