"""The costs of an aged state: `make bench-year`.

village    21 users who chat in the real state machine, for as many days as wanted
copies     multiplies a village into a large, consistent state
costs      counts the disk reads and writes of messages and background jobs
"""
