"""The blocking client, which runs the asyncio client in a background thread.

Each method wraps its asyncio counterpart and has the same typed arguments, results and errors.

client               `SyncClient`, the entry point
blocking             the event loop thread and the method wrapper
iterating            blocking adapters for async iterators
held                 the base class of leases, locks, leaderships and gateways
watch, session_watch, receiver, worker   iteration over changes, messages and jobs

`make docs` generates the classes that only forward each member:

services             the attributes of `SyncClient`
kv, lease, recipes, auth, cluster, cells   the key-value and cluster APIs
sessions, prekeys, contacts, groups, settings, admin   the user data APIs
messages, history, push, changes, media   the messaging APIs
"""
