from kvraft.machine.space cimport KvSpace

cpdef apply(KvSpace space, command)
