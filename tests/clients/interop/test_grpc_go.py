"""The interoperability client of grpc-go against the nghttp2 server."""

from __future__ import annotations

import asyncio
import subprocess
from pathlib import Path

import pytest
import uvloop

from tests.clients.interop.service import CA, serving
from tests.support.fakes.servers import needs_nghttp2

pytestmark = [
    needs_nghttp2,
    pytest.mark.needs("go"),
]

CASES = (
    "empty_unary",
    "large_unary",
    "client_streaming",
    "server_streaming",
    "ping_pong",
    "empty_stream",
    "timeout_on_sleeping_server",
    "cancel_after_begin",
    "cancel_after_first_response",
    "status_code_and_message",
    "special_status_message",
    "custom_metadata",
    "unimplemented_method",
    "unimplemented_service",
)


@pytest.fixture(scope="module")
def client(tmp_path_factory):
    program = tmp_path_factory.mktemp("go") / "client"
    command = ["go", "build", "-o", program, "google.golang.org/grpc/interop/client"]
    subprocess.run(command, cwd=Path(__file__).with_name("go"), check=True)
    return program


@pytest.mark.parametrize("tls", [False, True], ids=["plaintext", "tls"])
@pytest.mark.parametrize("case", CASES)
@pytest.mark.release(covered_by="clients/interop/test_grpcio.py::test_grpcio_interop_case_passes")
def test_grpc_go_interop_case_passes(client, case, tls, tmp_path):
    (tmp_path / "ca.pem").write_bytes(CA.pem)
    flags = [f"--test_case={case}", "--server_host=127.0.0.1", "--server_host_override=127.0.0.1"]
    if tls:
        flags += ["--use_tls", "--use_test_ca", f"--ca_file={tmp_path / 'ca.pem'}"]

    async def main():
        async with serving("nghttp2", tls=tls) as (_, port):
            command = [client, *flags, f"--server_port={port}"]
            return await asyncio.to_thread(
                subprocess.run, command, capture_output=True, text=True, timeout=60
            )

    ran = uvloop.run(main())
    assert ran.returncode == 0, ran.stderr
