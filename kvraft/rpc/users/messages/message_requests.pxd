from kvraft.api.protowire cimport Writer
from kvraft.machine cimport fields
from kvraft.machine.plain cimport Outgoing, of_send_request
from kvraft.rpc.validation.checks cimport (
    check_bytes, check_device_id, check_group_id, check_message_id, check_new_id, check_user_id
)

cpdef check_send(request)
cpdef bint is_valid_plain(Outgoing message)
cpdef write_plain_command(Writer writer, Outgoing message)
cpdef check_message(message)
cdef _check_origin(message_id, sender_id, sender_device_id)
cdef _check_content(kind, payload)
