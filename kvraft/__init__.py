"""kvraft: a replicated store for messaging back ends.

Read on in the packages' docstrings, which are the book: `kvraft.raft` (the
algorithm), `kvraft.storage` (the disk), `kvraft.machine` (the data),
`kvraft.node` (the loop), `kvraft.rpc` (the wire to clients), `kvraft.peers` (the wire
between nodes; `kvraft.wire` has what both are), `kvraft.client` (the library).

What they share, and the processes around them:

    reasons, limits      why calls fail, and the limits that callers meet
    operations           every call and command, as the contract describes it
    levels               what older versions do not know, and from when on it may be used
    errors               a failed request on its way to whoever answers it
    authorization        the token that a call shows
    text_files           encodings, line endings and letter case of users' files
    copyable             exceptions that can be pickled
    commands             the command line of `kvraft`: one node, `dev`, `demo`
    usage                what ends a command before it has begun
    config, config_*     what a node is told: how each value is read, and its flags
    addresses            where it is reached, and whether it can listen there
    identity             which member its data makes it
    server               one node as a process, from its start to its end
    signals, descriptors, heap, exit_codes   what a process owes the system
    supervisor           what systemd is told of it
    logs, log_output     lines about events, and the thread that writes them
    tracing              where the time of single calls went, for OpenTelemetry
    gateway, console     HTTP in front of a cluster, for whatever speaks no gRPC, and for people
    etcd                 etcd's protocol in front of a cluster, for its clients
    web, web_server      what these three have in common, and h2corn under the first two
    ops, histogram       what those who run a node see of it, and how times are counted
    dev, demo            a cluster on this machine, to work with or to watch
    local                its credentials and child processes
    tls                  encrypted links, for clients and among nodes
    testing              the same for the tests of applications
    rescue               what can be done with data directories when a majority is lost
    migrations           converts data directories and backups of earlier releases
    invitation           what a new node is told to join a cluster
    backup, digest       what the file of a backup is, and the hashes of rows
    scheduled_backups    those that a cluster makes by itself
    members              whom a cluster begins with, and where each is reached
    child_nodes, ports, reaper   nodes that a process of this machine begins, and ends
    version              the version
    v1, internal         messages and stubs, made from protos/: the contract, and what is between nodes
"""

from kvraft.version import __version__

__all__ = ["__version__"]
