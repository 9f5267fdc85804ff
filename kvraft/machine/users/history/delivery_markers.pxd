cimport cython

from kvraft.api cimport binary
from kvraft.api.protowire cimport Writer
from kvraft.machine cimport fields, plain
from kvraft.machine.plain cimport Order, Outgoing
from kvraft.machine.users.core cimport keys
from kvraft.machine.users.core.effects cimport Effect
from kvraft.machine.users.core.rows cimport receipt_options
from kvraft.machine.users.core.space cimport UserSpace
from kvraft.machine.users.history cimport journal
from kvraft.machine.users.history.history_rows cimport Place

@cython.locals(order=Order, receipt=Outgoing, place=Place, name=str)
cpdef tuple record(UserSpace space, str user_id, Effect effect)
cdef bytes _time_key(Outgoing message)
cdef _store_time(UserSpace space, bytes row_key, time_ms)
