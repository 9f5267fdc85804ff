"""`kvraft apply`, which brings machines to the state of a directory from `kvraft init`.

Modules:

    command        flags and exit codes
    applying       the steps of one run
    targets        reads the directory: each process, its machine and its files
    endpoints      makes the lists of endpoints follow the nodes
    units          tells an edited systemd unit from a release's, and adapts it to the storage
    wheels         the software to install
    connection     calls the agent over SSH
    agent          the code that runs on a machine
    plan           compares a process's machine with the directory
    cell           the health of a cell, which decides when a node may stop
    site           connects to the machines, and collects the reasons to refuse
    prerequisites  the checks before the first change
    rollout        installs and restarts the processes in a safe order
    readiness      waits until a process is ready
    removal        uninstalls the processes
    restoring      the steps of `kvraft init --restore`
    restored_node  one node during a restore
    report         the printed lines
"""
