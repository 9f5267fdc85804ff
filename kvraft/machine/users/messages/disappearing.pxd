from kvraft.machine.plain cimport Outgoing, Times
from kvraft.machine.users.core.space cimport UserSpace
from kvraft.machine.users.history cimport conversation_rows

cpdef Times stamp(UserSpace space, Outgoing message, Times times)
