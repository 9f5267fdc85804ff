"""Change notifications for clients, served by any node.

Modules:

    watching      watch streams, their pending events and progress; start here
    watched_keys  finds the watches that match a key
    presence      presence subscriptions and their limits
"""
