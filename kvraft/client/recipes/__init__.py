"""Distributed locks, leader elections and barriers, built on keys and leases.

lock, election       `Lock` and `Election`
barrier              `Barrier`
place                a contender's position in the wait queue
names                key names under `kvraft/lock/`, `kvraft/election/` and `kvraft/barrier/`
waiting              watches on those keys

Each contender creates a key attached to a lease. The key with the lowest creation revision is the holder, and
each waiter watches its predecessor's key. Acquisition is therefore FIFO, and a release or crash promotes the
next waiter.

A lease alone does not guarantee mutual exclusion, because a paused holder can resume after it expires. The
*fencing token*, the revision of the holder's key, increases with each holder. Send it with every request to
the protected resource, which must reject tokens lower than the highest it has seen. For data in kvraft, use a
transaction or `compare_and_set`.
"""

from kvraft.client.recipes.barrier import Barrier
from kvraft.client.recipes.election import Election, Leader, Leadership
from kvraft.client.recipes.lock import Lock

__all__ = ["Barrier", "Election", "Leader", "Leadership", "Lock"]
