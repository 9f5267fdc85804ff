# mypy: ignore-errors
"""Writes a format 2 node: `python migration_data.py DIRECTORY USERS`, with kvraft 0.1.0 on the path.

Each user has two devices, a session, a block and a queued message. Every ten users form a group with one
message. Commands go straight to the release's state machine; those of the last 1,000 users stay in the log.
"""

from __future__ import annotations

import sys
from pathlib import Path

from kvraft.v1.command_pb2 import Command, CommandBatch

from kvraft.machine.machine import Machine
from kvraft.machine.results import Failed
from kvraft.raft.configuration import Configuration
from kvraft.raft.types import Entry, EntryKind, HardState, SnapshotMetadata
from kvraft.storage.data_directory import DataDirectory
from kvraft.storage.interfaces import Identity, InstalledSnapshot, LogWrite
from kvraft.storage.log import SegmentedLog
from kvraft.storage.state import open_state


def user_commands(number):
    users = [f"user{number}-{member}" for member in range(10)]
    message = {"message_id": "1", "sender_id": users[0], "payload": bytes(100)}
    for user in users:
        yield {"register_device": {"user_id": user, "device_id": "phone"}}
        yield {"register_device": {"user_id": user, "device_id": "tablet"}}
        yield {"open_session": {"user_id": user, "device_id": "phone", "lease_id": 1}}
        yield {"block_user": {"user_id": user, "blocked_id": "eve"}}
        yield {"send_message": {"message": {**message, "user_id": user}}}
    yield {
        "create_group": {"group": {"group_id": f"g{number}"}, "owner_id": users[0], "member_ids": users[1:]}
    }
    yield {"send_message": {"message": {**message, "group_id": f"g{number}"}}}


def batch(index):
    commands = [Command(grant_lease={"lease_id": 1, "ttl_ms": 1 << 34})] if index == 1 else []
    commands += [Command(user_data=each) for each in user_commands(index)]
    groups = [{"commands": [command.SerializeToString() for command in commands]}]
    return CommandBatch(version=1, time_ms=1_790_000_000_000 + index, groups=groups).SerializeToString()


def main(path, users):
    directory = DataDirectory.open(path)
    identity = Identity(cluster_id=1, cluster_name="bench", node_id=1, initial_voters=(1,))
    log = SegmentedLog.create(directory.log_directory, identity)
    state = open_state(directory.state_directory, 1, voters=(1,))
    machine, last = Machine(state), users // 10
    flushed = max(1, last - 100)
    for index in range(1, flushed + 1):
        (group,) = machine.apply(batch(index), 1)
        assert not any(isinstance(answer.result, Failed) for answer in group.answers)
        state.mark_applied(index, 1)
        if state.memory_bytes > 256 << 20 or index == flushed:
            state.freeze()
            state.flush()
            state.flush_done()
    metadata = SnapshotMetadata(index=flushed, term=1, configuration=Configuration((1,)))
    snapshot = InstalledSnapshot(metadata=metadata, generation=1)
    log.append(LogWrite(installed_snapshot=snapshot, hard_state=HardState(1, 1)))
    for index in range(flushed + 1, last + 1):
        log.append(LogWrite(entries=(Entry(index, 1, EntryKind.COMMAND, batch(index)),)))
    log.close()
    state.close()


if __name__ == "__main__":
    main(Path(sys.argv[1]), int(sys.argv[2]))
