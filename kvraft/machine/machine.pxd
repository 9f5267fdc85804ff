cimport cython

from kvraft.machine cimport keyed_answers, kv, plain
from kvraft.machine.cells cimport foreign, routing
from kvraft.machine.results cimport Answer, returned_bytes
from kvraft.machine.send_result cimport SendResult
from kvraft.machine.space cimport KvSpace
from kvraft.machine.users.messages cimport acknowledgements, sends
from kvraft.machine.users cimport commands as user_data
from kvraft.machine.users.core.space cimport Touched, UserSpace

cdef class AppliedGroup:
    cdef readonly object origin_id, group_id
    cdef readonly list answers

cdef class Machine:
    cdef public object clock_ms, is_amid_command, load, local_work, node_id, revision, shards
    cdef public list changes
    cdef public Touched touched
    cdef object _caller, _clients, _has_request_id, _level, _memory_row, _migrated, _state, _store, _tracker
    cdef list _counts
    cdef bint _needs_result
    cdef public long long allowance
    cdef readonly long long _work

    cdef UserSpace _users(self, KvSpace space)
    cdef tuple _recall(self, data, command)
    cdef _execute(self, command, term)
    @cython.locals(space=KvSpace, users=UserSpace)
    cdef _execute_owned(self, command, term)
    @cython.locals(space=KvSpace, users=UserSpace, result=object)
    cdef _execute_plain(self, command, whole)
    cdef _spend(self, long long work)
    cdef Answer _finish(self, KvSpace space, result, changed)
