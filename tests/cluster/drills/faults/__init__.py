"""`make fault-drill`: lasting partial faults, on hosts in private network namespaces.

scenarios    the faults and their targets; read this first
trial        injects one fault, and measures and judges the result
saturation   full load on healthy nodes
flows        numbered operations: when they recover, and whether each arrives once and in order
callers      the flows of devices, the Python library and a generated client
deployment   the nodes and gateway of `kvraft init`, and Prometheus
etcd         etcd on the same hosts, and the flow of its Go client
network      the hosts and their router
slow_disk.c  delays a node's durable writes
"""
