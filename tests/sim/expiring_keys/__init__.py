"""Keys with a TTL, Touch and counters in the simulator.

writers     clients that put, touch and increment, and retry until they have a response
readers     linearizable reads through the real handlers, and their checks against the leader's time
model       the log applied to a dictionary, and the checks of responses, reads, rows and timers
workload    one run of all of them
mutants     known bugs that the checks must detect
"""
