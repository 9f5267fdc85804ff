"""What a node shows to those who run it: metrics, whether it lives and is ready, and what it is doing.

It is HTTP, in a thread with an event loop of its own (`endpoint`), so that there is an answer while the
node's loop is busy or hangs, and nobody's client waits for a slow scrape.

    endpoint       the thread, and what is at which path
    metrics        the table of metrics: what each is called, means, and is read from
    pulse          how late the node's loop is, and what collections of garbage take
    readiness      whether clients should be sent here
    debugging      stacks, tasks, and where the time goes
"""
