"""The blocking client, which runs the asyncio client in a background thread.

Each method wraps its asyncio counterpart and has the same typed arguments, results and errors.

client               `SyncClient`, the entry point
blocking             the event loop thread and the method wrapper
iterating            blocking adapters for async iterators
kv, watch, lease, recipes, auth, cluster, cells   wrappers for the key-value and cluster APIs
sessions, prekeys, contacts, groups, settings, admin   wrappers for the user data APIs
messages, worker, history, push, changes, media   wrappers for the messaging APIs

`make docs` generates the wrappers that only forward each method.
"""
