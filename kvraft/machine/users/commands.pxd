from kvraft.machine.results cimport UserDataResult
from kvraft.machine.send_result cimport SendResult
from kvraft.machine.users.core.space cimport UserSpace

cpdef apply(UserSpace space, command)
cpdef result_of(UserSpace space, kind, response)
