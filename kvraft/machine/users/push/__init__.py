"""Push notifications.

push_tokens                 the commands that set and delete tokens
token_claims, old_tokens    the one holder of each token; tokens from below feature level 3
push_leases, alerts         the commands of push workers; what a leased entry shows
push_check                  invariant checks
"""
