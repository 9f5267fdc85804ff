"""The steps of a client's write before it is proposed, on every route.

submissions  charges, merges and proposes the writes
fairness     delays one end user's expensive writes
dispatch     signs, routes and times a command
"""
