"""Detects that this node is faulty or slow, and moves work away from it.

progress          whether the node makes progress
latency           the disk's latency, which timeouts follow
fence             stops a diverged node from leading or serving
leader_transfers  transfers leadership to a preferred or a faster voter
"""
