"""The log archive, from which a cell is restored to any recent time.

`kvraft.backup_writer.archiver` writes it, and `kvraft.restore.replay` applies it.

Modules:

    names         the kinds and names of its files; start here
    files         their formats
    catalog       which files of a history restore a time, and which have expired
    histories     groups the files by history
    lineage       which histories a restore follows
    store         access to a directory or an S3 bucket
    reader        reads many files concurrently
    verification  checks the files without applying them
"""
