"""The formats and stores of backups. `kvraft.backup_writer` writes them, and `kvraft.restore` restores them.

A backup consists of the parts that `ClusterService.Backup` streams: a manifest, rows and a summary.

Modules:

    parts      reads and validates the parts
    frames     compression, hash chaining and optional encryption
    archive    the log archive, for point-in-time restore
    cell_set   the backup directory of a sharded cluster
    origin     the history and deployment that data belongs to
    errors     the error for an unusable backup
    retention  the retention policy
    directory  the backup directory
    erasures   the list of erased users whose data the backups still contain
    audit_files  the format of that list and of audit exports
    schedule   coordination of scheduled backups between nodes
"""
