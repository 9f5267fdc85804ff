from kvraft.machine.space cimport KvSpace

cpdef holds(KvSpace space, compare)
