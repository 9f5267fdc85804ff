"""Measurements of real nodes on one machine. Each has a published figure or a budget.

chat            `make bench-chat`: users who chat through a gateway, compared with others; read this first
peers           `make bench-peers`: single operations, compared with etcd and JetStream
features        `make bench-features`: every feature through every interface, beside a peer
hub             `make bench-hub`: a leader's work per message, as one of many cells
replay          `make bench-replay`: the state machine's instructions per chat message, and their budget
overload        `make bench-overload`: goodput at several times the capacity
cpu_share       limits the CPU of each node for it
generator       the load of these six, in Go
limits          `make bench-limits`: the worst case of every method, on nodes with a memory cap
failover        `make bench-failover`: from the death of a leader to the next write
push            `make bench-push`: throughput, memory and latency of `kvraft push`
http2_server    serves the mocks of its providers
large_state     `make bench-large-state`: a state 10 times the memory limit
memory_limit    limits the memory of each node for it
restore         `make bench-restore`: the replay rate of the log archive, and the time of a restore
chat_state      builds the state of both
migration       `make bench-migration`: the time and peak heap of a migration from 0.1.0
migration_data  writes its data
year            `make bench-year`: the size and disk I/O of aged states
history_size    the disk space of a message in history
row_sizes       the bytes of a user, a contact and a message
encrypted_size  the bytes that end-to-end encryption adds
node            a state machine in this process
load            the payload size, and a description of the machine
kvraft_cluster  nodes and gateways of kvraft
processes       child processes, and what they use
failure_reports  saves the report and the logs of a failed run
"""
