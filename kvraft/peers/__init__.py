"""The wire between nodes: the peer port, and this node's connections to the ports of the others.

The algorithm knows messages, and the replica an interface through which they leave
(`kvraft.node.ports.Peers`); here they become protobuf on gRPC. A leader keeps a stream of AppendEntries open
to each peer, and everybody else keeps one open to the leader, for the commands and reads that clients bring
to a follower. Votes are calls of their own, and a snapshot has a connection of its own, so that it delays no
heartbeat.

Nothing that a peer says is believed: who it is, what its messages can mean, the commands it forwards and the
rows of its snapshots are checked before the algorithm or the log sees them, and a peer that sends what no
correct node sends is refused and named.

    network             everything that leaves for a peer, and the answers that come back; read this first
    service             everything that a peer asks of this node
    port                the port for peers, and which service is asked there
    founding            a cluster begins only if there is none, when its initial members have met
    streams             the two ends of a stream that lives as long as both nodes do
    convert             between the algorithm's messages and their protobuf form
    snapshots           a state as rows, sent and received
    channels            options and limits of connections to peers
"""
