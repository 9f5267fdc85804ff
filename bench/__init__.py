"""Measurements of real nodes on one machine. What counts are ratios inside a run.

peers           `make bench-peers`: comparison with etcd, JetStream, RabbitMQ and Redis; read this first
chat            `make bench-chat`: users who chat through a gateway, compared with Centrifugo and JetStream
hub             `make bench-hub`: a leader's work per message, as one of many cells
generator       the load of these three, in Go
fairness        `make bench-fairness`: one user's sends, while another floods large groups
latency         `make bench-latency`: messages from end to end, and through the death of the leader
idle            `make bench-idle`: a gateway before which thousands of browsers wait
cpu             `make bench-cpu`: CPU time of each stage of an operation, without Raft or the network
instructions    `make bench-instructions`: instructions per operation, to compare versions
replay          `make bench-replay`: the state machine's instructions per chat message, and their budget
startup         `python -m bench.startup`: instructions of one `kvctl get`
history         `make bench-history`: the cost of a history page by the size of the conversation
history_size    `python -m bench.history --bytes`: the disk space of a message in history
cells           `make bench-cells`: shard move pauses; CPU, throughput and memory by number of cells
cpu_share       limits the CPU of each node for it
failover        `make bench-failover`: from the death of a leader to the next write
flush           `make bench-flush`: a put while the state is written to its files
media           `make bench-media`: throughput and peak memory of a large upload and download
seaweed         an S3-compatible server for it
push            `make bench-push`: throughput, memory and latency of `kvraft push`
http2_server    serves the mocks of its providers
links           `make bench-links`: both transports on distant and slow links
listener        the accepting side of TCP proxies
scale           `make scale`: what grows with the number of users
large_state     `make bench-large-state`: a state 10 times the memory limit
restore         `make bench-restore`: the replay rate of the log archive, and the time of a restore
chat_state      builds the state of both
memory_limit    limits the memory of each node for it
archive         `make bench-archive`: the log archive in a distant or slow object store
bucket          a simulated S3 server for it
row_sizes       the bytes of a user, a contact and a message, for capacity planning
results         the published results of each release
python_load     the load of a program that uses the Python library
push_worker     drains the push feed during a benchmark
load            callers that each wait for their answer and call again
kvraft_cluster  nodes and gateways of kvraft
processes       child processes, and what they use
"""
