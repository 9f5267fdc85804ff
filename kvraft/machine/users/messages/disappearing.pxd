from kvraft.machine.plain cimport Outgoing
from kvraft.machine.users.core.space cimport UserSpace

cpdef tuple stamp(UserSpace space, Outgoing message, tuple times)
