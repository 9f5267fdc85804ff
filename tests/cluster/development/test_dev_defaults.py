"""The defaults of a real `kvraft dev`, and its flag `--defaults` of 0.9.0."""

import subprocess

import grpc
import pytest

from kvraft.local.ports import free_ports
from kvraft.process import exit_codes
from kvraft.v1.kv_pb2 import DeleteRangeRequest
from kvraft.v1.kv_pb2_grpc import KvServiceStub
from tests.cluster.development.test_dev import read_until
from tests.cluster.development.test_dev_auth import KVRAFT
from tests.cluster.support.harness import PATIENCE_S


def test_the_flag_is_ignored_and_a_delete_without_a_range_is_refused(tmp_path):
    port = free_ports(2).start
    command = [*KVRAFT, "dev", "--nodes=1", f"--data-dir={tmp_path}", f"--base-port={port}", "--defaults=0.9"]
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True) as process:
        try:
            read_until(process, "elected leader")
            with (
                grpc.insecure_channel(f"127.0.0.1:{port}") as channel,
                pytest.raises(grpc.RpcError, match="empty range"),
            ):
                KvServiceStub(channel).DeleteRange(DeleteRangeRequest(limit=100), timeout=PATIENCE_S)
        finally:
            process.terminate()
        _, errors = process.communicate()
    assert process.returncode == exit_codes.OK
    assert "--defaults is ignored" in errors
