from kvraft.api.protowire cimport Writer
from kvraft.machine cimport fields
from kvraft.rpc.kv.key_values cimport key_value
