"""Limits of the product that a run has to meet, and would not in a minute: they are small while it lasts."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager

import pytest

from kvraft.machine import lease_commands, work
from kvraft.machine.users.accounts import fanout
from kvraft.machine.users.messages import acknowledgements
from kvraft.machine.users.queues import dead_letters, queues
from kvraft.node import pacing
from kvraft.node.deliveries import delivery_stream
from kvraft.node.watches import batches, watching
from kvraft.storage.state import history
from tests.sim.chat.packing import pack_eagerly

LEASE_KEYS_AT_ONCE = 2
"""As many keys as end with a lease in one entry."""


@contextmanager
def small_limits() -> Iterator[None]:
    """Of streams, of slices of the history, of leases, of message queues and of patience with a message."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(pacing, "WORK_MAX", 12)
        patch.setattr(watching, "STREAM_BYTES_MAX", 3_000)
        patch.setattr(watching, "BACKLOG_BYTES_MAX", 2_000)
        patch.setattr(batches, "BATCH_BYTES_MAX", 1_500)
        patch.setattr(history, "SLICE_CHANGES", 5)
        patch.setattr(history, "PART_BYTES", 1)
        patch.setattr(history, "BLOCK_CHANGES", 7)
        patch.setattr(lease_commands, "KEYS_AT_ONCE_MAX", LEASE_KEYS_AT_ONCE)
        patch.setattr(queues, "MESSAGES_MAX", 12)
        patch.setattr(work, "UNPAUSED_QUEUES_MAX", 2)
        patch.setattr(fanout, "BATCH_SIZE", 2)
        patch.setattr(acknowledgements, "RECEIPT_MESSAGES_MAX", 1)
        patch.setattr(acknowledgements, "STEP_MESSAGES_MAX", 2)
        patch.setattr(dead_letters, "ATTEMPTS_MAX", 3)
        patch.setattr(dead_letters, "KEPT_MAX", 20)
        patch.setattr(delivery_stream, "STREAM_BYTES_MAX", 1_500)
        pack_eagerly(patch)
        yield
