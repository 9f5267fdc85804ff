from kvraft.machine.users.core cimport quotas
from kvraft.machine.users.core.space cimport UserSpace
from kvraft.machine.users.history cimport fullness, log_sweep, sizes
from kvraft.machine.users.history.history_rows cimport Place, Thread, decode_thread

cpdef enforce(UserSpace space, Place place, bint has_grown, bint is_delivered=*)
cdef Place _victim(UserSpace space, Place place, quota, bint has_grown)
