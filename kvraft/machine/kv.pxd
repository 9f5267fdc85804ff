from kvraft.machine.records cimport deadline, has_expired
from kvraft.machine.space cimport KvSpace

cpdef put(KvSpace space, command)
cdef _store(KvSpace space, bytes key, bytes value, tuple lifetime)
cpdef touch(KvSpace space, command)
cpdef increment(KvSpace space, command)
