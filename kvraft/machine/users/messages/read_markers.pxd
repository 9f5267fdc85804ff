cimport cython
from libc.stdint cimport int64_t, uint64_t

from kvraft.api cimport binary
from kvraft.api.protowire cimport Writer
from kvraft.machine cimport fields, plain, work
from kvraft.machine.plain cimport Marker, MarkRead, Order, Outgoing, Posted
from kvraft.machine.results cimport UserDataResult
from kvraft.machine.users.accounts cimport blocks
from kvraft.machine.users.auth cimport revocations
from kvraft.machine.users.core cimport effects, group_rows, keys, placement
from kvraft.machine.users.history cimport journal
from kvraft.machine.users.core.effects cimport Effect, Route
from kvraft.machine.users.core.rows cimport devices_and_blocks
from kvraft.machine.users.core.space cimport UserSpace
from kvraft.machine.users.history cimport conversations, entries, history_rows, recent, unread
from kvraft.machine.users.history.conversations cimport Conversation
from kvraft.machine.users.history.history_rows cimport Entry, Place, Thread

@cython.final
@cython.freelist(2)
@cython.no_gc
cdef class _Move:
    cdef readonly MarkRead request
    cdef readonly Place place
    cdef public Conversation conversation
    cdef readonly list pending_entries
    cdef readonly Thread view
    cdef readonly int64_t before, unread_before
    cdef public Entry last

cpdef bint needs_foreign_rows(state, MarkRead request) except -1
cdef Conversation _from_recent(state, MarkRead request)
cdef bint _lacks_log(UserSpace space, MarkRead request) except -1
@cython.locals(known=Conversation)
cpdef apply(UserSpace space, MarkRead request)
cdef _publish(UserSpace space, _Move move, bytes user)
cdef Marker _group_marker(UserSpace space, _Move move)
cdef _store(UserSpace space, _Move move)
cdef bytes _marker_row(uint64_t revision)
cdef Thread _waiting_view(UserSpace space, str user_id, Place place)
cdef bint _has_received(UserSpace space, Conversation conversation, int64_t after, Entry last, str user_id) except -1
cdef list _pending_entries(UserSpace space, MarkRead request)
cpdef bint _is_direct(Posted posted) except -1
@cython.locals(marker=Marker)
cpdef _receive(UserSpace space, owner_ids, Effect effect)
cdef bint _is_member(UserSpace space, str group_id, str user_id, revision) except -1
cdef _newest_first(UserSpace space, Place log, after, through)
cdef Effect _notification(UserSpace space, Outgoing event, bint honors_blocks)
