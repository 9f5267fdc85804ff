"""Offline tools for recovery from quorum loss or the loss of all nodes.

Modules:

    inspection     reads data directories
    state_reader   the process in which it reads a state
    survivors      selects the most up-to-date state and log
    new_cluster    creates a single-node cluster from a surviving node
    numbering      the first revision of a restored or recovered cluster
    options        what an operator asks of a restore
    restoring      creates a cluster from a backup
    repairs        repeats erasures and other changes in its state
    source         reads the log archive for a restore
    replay         computes a cell's state at a given time from it
    common_point   the point of each cell's archive at which all cells agree
    point_in_time  creates a cluster from that state
    later_changes  finds the later logouts and changes of access
    later_access   compares roles, principals and issuers
    overview       the cells that an archive would restore
    rehearsal      the process in which a node tests its archive
    cells          restores one cell of a sharded cluster
    moved_shards   adds the shards that moved to it after the backup
    terminal       the output of `kvraft inspect`, `recover` and `restore`
    commands       their arguments and help
"""
