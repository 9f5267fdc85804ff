"""Change notifications for clients, served by any node.

Modules:

    watching      watch streams, their pending events and progress; start here
    batches       the changes that watches share
    watched_keys  finds the watches that match them
    presence      presence subscriptions and their limits
"""
