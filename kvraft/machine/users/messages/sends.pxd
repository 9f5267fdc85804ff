cimport cython

from kvraft.machine.plain cimport Order, Outgoing, Recipient, Times, outgoing
from kvraft.machine.send_result cimport SendResult, accepted
from kvraft.machine.users.changes cimport recording
from kvraft.machine.users.core cimport effects, placement
from kvraft.machine.users.core.effects cimport Effect, Route
from kvraft.machine.users.core.space cimport UserSpace
from kvraft.machine.users.history cimport fullness, history, retention
from kvraft.machine.users.messages cimport disappearing, permissions
from kvraft.machine.users.messages.deduplication cimport SendRecord
from kvraft.machine.users.messages.recipients cimport recipients
from kvraft.machine.users.queues cimport queues
from kvraft.machine.users.queues.open_queue cimport OpenQueue, enqueue, new_entry

cpdef send_plain(UserSpace space, Outgoing message)
@cython.locals(to=Recipient)
cdef _send_to_user(UserSpace space, Outgoing message, SendRecord record, Times times, collapse_key, payloads)
@cython.locals(queue=OpenQueue, accepting=list, needing=list, full=list, result=SendResult)
cdef SendResult _queue(UserSpace space, Outgoing message, Recipient to, Times times, collapse_key)
cdef bint _is_job(UserSpace space, Outgoing message) except -1
cdef _history_refusal(UserSpace space, Outgoing message)
cdef Times _limited_to_retention(UserSpace space, Outgoing message, Times times)
cdef _prepare_for_sender(UserSpace space, Outgoing message)
cdef bint _knows_sender(UserSpace space, Outgoing message) except -1
cdef _copy_to_sender(UserSpace space, Outgoing message, payloads, Times times, collapse_key)
cdef _add_to_histories(UserSpace space, Outgoing message, bint is_blocked, bint has_copy)
cdef bint _merges_copy(UserSpace space, Outgoing message) except -1
cdef Times _times(request, UserSpace space)
