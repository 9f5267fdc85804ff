"""Push notifications.

push_tokens                 the commands that set and delete tokens
token_claims, old_tokens    the one holder of each token; tokens from below feature level 3
push_leases                 the commands of push workers
alerts, badges              a leased entry's message and badge count
notifications               the notifications on a device, and its next push
push_check                  invariant checks
"""
