from kvraft.machine.cells cimport inbox, routing
from kvraft.machine.plain cimport Confirmation, Delivery
from kvraft.machine.users.core cimport outbox
from kvraft.machine.users.core.space cimport UserSpace

cpdef deliver(UserSpace space, Delivery entry)
cpdef confirm(UserSpace space, Confirmation entry)
cdef _hold_id(UserSpace space)
cpdef hold_id_at(state, clock_ms)
