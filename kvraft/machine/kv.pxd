from kvraft.machine.space cimport KvSpace

cpdef put(KvSpace space, command)
