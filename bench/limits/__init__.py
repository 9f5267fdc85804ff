"""The worst case of every method: its largest request, on the largest state that it affects.

`make bench-limits` times the cases on three nodes, and `tests/unit/rpc/worst_cases` counts their work.

cases/    the states and their cases, by feature
catalog   how they are declared and selected
cell      the calls that a case makes
nodes     three nodes with a memory cap, and copies of their data
proxies   the cases that need a gateway or an etcd proxy
observer  measures them during a case
probe     a node that records its longest loop iteration
"""
