from kvraft.machine cimport keyed_answers, kv, plain, shards
from kvraft.machine.cells cimport commands as cell_commands
from kvraft.machine.cells cimport foreign, named_users, routing
from kvraft.machine.plain cimport Acknowledgement, Confirmation, Delivery, MarkRead, Outgoing, Put, Scanned
from kvraft.machine.results cimport Answer, UserDataResult, returned_bytes
from kvraft.machine.send_result cimport SendResult
from kvraft.machine.space cimport KvSpace
from kvraft.machine.users cimport commands as user_data
from kvraft.machine.users.auth cimport revocations
from kvraft.machine.users.core.space cimport Touched, UserSpace
from kvraft.machine.users.messages cimport acknowledgements, read_markers, sends

cdef class AppliedGroup:
    cdef readonly object origin_id, group_id
    cdef readonly list answers

cdef class Machine:
    cdef public object clock_ms, is_amid_command, load, local_work, node_id, revision, shards, work_max
    cdef public list changes
    cdef public Touched touched
    cdef object _caller, _clients, _level, _revision_row, _migrated, _rows, _state, _store, _tracker
    cdef list _counts
    cdef bint _has_request_id, _is_erasing, _needs_result
    cdef public bint reads_slowly
    cdef public long long allowance
    cdef readonly long long _work
    cdef long long _removed_bytes

    cdef UserSpace _users(self, KvSpace space)
    cdef _apply_command(self, bytes data, term, bint is_local)
    cdef _refusal(self, Scanned scanned)
    cdef _dispatch(self, Scanned scanned, command, term)
    cdef _add_fingerprints(self, set without_fingerprint)
    cdef tuple _recall(self, data, command)
    cdef _execute(self, command, term)
    cdef _execute_owned(self, command, term)
    cdef _execute_keys(self, KvSpace space, command, kind)
    cdef _execute_plain(self, command, foreign_revision, parsed)
    cdef _execute_channel(self, KvSpace space, entry)
    cdef _spend(self, long long work)
    cdef Answer _finish_users(self, UserSpace users, result)
    cdef Answer _finish(self, KvSpace space, result, bint changed)
