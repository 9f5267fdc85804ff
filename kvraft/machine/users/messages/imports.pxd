from kvraft.machine.users.core.space cimport UserSpace
from kvraft.machine.users.history cimport history_rows
