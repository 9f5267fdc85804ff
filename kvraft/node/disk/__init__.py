"""When a node writes its files, and how it budgets disk space. `kvraft.storage` has the formats.

pending_write    merges the log writes of several turns
maintenance      serializes flushes, compaction, rewrites and snapshot installation
erasures         schedules the rewrites that remove erased data
recovery         restores the Raft state at start-up
space            disk usage and its thresholds
jobs             the disk space and the rows that background jobs hold
write_admission  admits writes by the voters' free space
log_writer       writes the log without blocking the event loop
worker           a thread for blocking I/O
"""
