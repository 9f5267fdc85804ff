cimport cython

from kvraft.peers cimport append_frames
from kvraft.raft.messages cimport AppendEntries, AppendEntriesAccepted, Heartbeat, HeartbeatResponse
