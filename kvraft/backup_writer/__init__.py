"""The tasks of a node that write backups and the log archive, in the formats of `kvraft.backup`.

Modules:

    scheduled_backups    periodic backups
    partial_backups      those of the available cells, while another is down
    backup_files         writes one of them
    archiver             writes the log archive
    erasure_files        the list of erasures in it
    own_history          tells this cluster's files from those of others
    recent               the latest committed entries, in memory
    archive_maintenance  deletes its expired files, and rehearses a restore
    location             tells their directory from an empty mount point
    location_watch       checks that directory, and raises the alarm
    blocking             runs the calls that may hang on it
    restore_tests        runs the weekly tests in a child process
"""
