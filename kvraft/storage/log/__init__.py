"""The Raft log on disk: append-only segment files, with one synchronous write per record.

Modules:

    segmented_log  append, read and compact; start here
    segment        one file and the offsets of its entries
    record         record framing: checksums, hash chain and torn write detection
    contents       record payloads
    catalog        the location and term of each entry, rebuilt by replaying the records
    recovery       reads the log back and distinguishes a torn tail from corruption
    preallocation  prepares the next segment file, and recycles or deletes old ones
"""

from kvraft.storage.log.recovery import read_identity
from kvraft.storage.log.segmented_log import SegmentedLog

__all__ = ["SegmentedLog", "read_identity"]
