"""The transport between nodes: the peer port and outgoing peer connections.

This package implements `kvraft.node.ports.Peers` with protobuf over gRPC. The leader keeps an AppendEntries
stream open to each peer, and each follower keeps a stream open to the leader for forwarded commands and
reads. Votes are unary calls. A snapshot uses a separate connection, so it cannot delay heartbeats.

Peer input is untrusted. Identities, messages, forwarded commands and snapshot rows are validated before they
reach Raft or the log. Protocol violations are rejected and reported.

Modules:

    network        outgoing messages and their responses; start here
    service        handlers for incoming peer requests
    port           the peer listener and its services
    founding       bootstrap, once all initial members confirm that no cluster exists
    streams        both ends of a long-lived stream
    convert        conversion between Raft messages and protobuf
    append_frames  the faster codec of the frequent Raft messages
    snapshots      sends and receives snapshots as rows
    channels       options and limits of peer connections
    tls_mismatch   reports a peer that uses TLS while this node does not, or the reverse

Between the cells of a sharded cluster:

    cell_links      outgoing calls
    cell_route      the choice of the node to call
    cell_probes     checks of slow and unreachable nodes
    cell_deadlines  deadlines that allow for slow links
    cell_stream     the stream that carries proposals and reads
    cell_tunnel     outgoing calls of clients
    cell_service    handlers for incoming calls
    cell_relay      passes incoming calls from a follower to its leader
    cell_frames     both ends of the stream between the leaders of two cells
"""
