from kvraft.machine.users.core cimport keys
from kvraft.machine.users.core.effects cimport Effect, Route
from kvraft.machine.users.core.space cimport UserSpace
from kvraft.machine.users.history cimport history, history_rows, journal
