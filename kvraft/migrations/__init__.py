"""Converts the data directories and backups of earlier releases to the current format.

    steps        the ordered list of format changes
    format2      the step from format 2 to format 9
    source       what a step reads from an old data directory
    conversion   applies steps to a state and verifies the result
    sorting      external sort, which bounds memory use
    progress     progress reports and cancellation
    staging      builds the new files beside the old ones and switches to them
    agreement    chooses the log that the cluster continues from
    peers        the agreement and state transfer over the peer port
    startup      the complete migration of a node

Only `kvraft.server.main` and `kvraft.restore` use this package. See docs/operating/upgrades.md.
"""
