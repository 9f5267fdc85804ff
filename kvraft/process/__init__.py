"""Operating-system setup of a server process.

Modules:

    signals           shutdown and reload signals
    logs              structured log configuration
    log_output        the thread that writes log lines
    journal           the priorities of log lines under systemd
    heap              garbage collection, and returning free memory
    memory            the memory limit of the machine or the container
    descriptors       limits on open files and core dumps
    shared_files      files in a directory that several users share
    mounts            the file system that a directory is on
    directories       absolute paths, and durable creation of directories and their entries
    output_files      files and streams that a user names as a destination
    seeking           whether a file can be read again
    children          modules that run in a child process
    inheritance       the caller's environment and descriptors, for the user's commands
    shortages         a lack of memory or threads
    tasks             waits for asyncio tasks and events, and ends tasks
    supervisor        systemd notifications
    reload_socket     the result of `systemctl reload`
    exit_codes        process exit codes
    usage             command-line errors and paths
    repeated_options  options that are given twice but take one value
"""
