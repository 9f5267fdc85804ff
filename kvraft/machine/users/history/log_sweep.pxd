from kvraft.machine.users.core cimport quotas
from kvraft.machine.users.core.space cimport UserSpace

cdef bytes _quotas(state, level)
cpdef note_write(UserSpace space)
