from kvraft.machine.space cimport KvSpace
