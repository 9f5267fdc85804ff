"""The part of `kvraft apply` that runs as root on a machine.

It is sent with each connection and runs before kvraft is installed, so it imports only the standard library.
The workstation calls its public functions, whose arguments and results are JSON values.

Modules:

    server       executes the workstation's calls
    system       the machine's files and programs
    files        installed files, and the record that reveals later edits
    permissions  the owners and modes of installed files
    software     virtual environments, and the link /opt/kvraft
    service      a systemd unit
    storage      a node's data and backup directories
    checks       validates a configuration before it is installed
    restore      replaces a node's data
    node_status  a program that queries a node's admin socket
"""
