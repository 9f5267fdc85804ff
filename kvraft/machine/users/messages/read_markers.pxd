cimport cython

from kvraft.machine.plain cimport Outgoing, outgoing
from kvraft.machine.users.accounts cimport blocks
from kvraft.machine.users.core cimport effects, journal
from kvraft.machine.users.core.effects cimport Effect, Route
from kvraft.machine.users.core.space cimport UserSpace
from kvraft.machine.users.history cimport conversations, entries, history_rows, unread
from kvraft.machine.users.history.conversations cimport Conversation
from kvraft.machine.users.history.history_rows cimport Entry, Place, Thread

cdef _store(UserSpace space, str user_id, Place place, Thread view, unread_before)
cdef Thread _waiting_view(UserSpace space, str user_id, Place place)
cdef Outgoing _event(UserSpace space, request, through_revision)
cdef bint _has_received(UserSpace space, Conversation conversation, after, Entry last, str user_id) except -1
cdef Effect _notification(UserSpace space, Outgoing event, bint honors_blocks)
cdef str _sender_of(Entry entry)
