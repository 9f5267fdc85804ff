"""kvraft: a replicated store for messaging back ends.

The packages form layers, listed from the top. A package imports only from lower layers, which import-linter
enforces. Each package's docstring gives an overview of its modules.

Modules:

    commands                 the `kvraft` command line
    server                   assembles a node process
    demo, testing            the demonstration; local clusters for applications' tests
    backup_writer            writes scheduled backups and the log archive
    gateway, etcd, console   HTTP and gRPC gateway, etcd proxy, web console
    push                     sends push notifications
    restore                  offline inspection, recovery and restore
    local                    nodes as child processes
    migrations               converts data directories and backups of earlier releases
    rpc, peers               gRPC services for clients; Raft transport between nodes
    proxy                    the common base of gateway, etcd proxy and console
    config                   the settings of all processes
    node                     the event loop that joins consensus, storage and the state machine
    client                   the Python client library
    machine                  the deterministic state machine
    backup                   the formats and stores of backups and of the log archive
    media                    the object store for media files
    wire                     gRPC server options and status codes
    transport                gRPC in the event loop, on libnghttp2
    storage                  the write-ahead log and the LMDB state
    tls                      certificates and credentials
    errors, reasons, limits  public aliases of these modules of `api`
    api                      definitions shared by clients and servers
    v1, internal             code generated from protos/
    raft                     the consensus algorithm, without I/O
    process, metrics         process setup; Prometheus support
    version, compiled        the version number; the loader of the optional C extensions
    descriptors              loads the descriptors of the generated code
"""

from kvraft import compiled
from kvraft.version import __version__

compiled.install()

__all__ = ["__version__"]
