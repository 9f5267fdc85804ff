"""What connectrpc.com generates for browsers, before the gateway."""

from __future__ import annotations

import subprocess

import pytest

from kvraft.testing import LocalCluster
from tests.clients.languages import LANGUAGES
from tests.cluster.support.fronts import front

pytestmark = pytest.mark.needs("node")

STORY = """
import assert from "node:assert/strict";
import { Code, ConnectError, createClient } from "@connectrpc/connect";
import { createConnectTransport } from "@connectrpc/connect-node";
import { KvService } from "./dist/gen/kvraft/v1/kv_pb.js";

const text = (bytes) => new TextDecoder().decode(bytes);
for (const useBinaryFormat of [true, false]) {
  const transport = createConnectTransport({ baseUrl: process.argv[1], httpVersion: "1.1", useBinaryFormat });
  const kv = createClient(KvService, transport);
  const key = new TextEncoder().encode(`key ${useBinaryFormat}`);
  const put = await kv.put({ key, value: key });
  const got = await kv.get({ key });
  assert.equal(got.kv.modRevision, put.header.revision);
  assert.equal(text(got.kv.value), text(key));
  const failed = await kv.put({ key, leaseId: 99 }).catch((error) => error);
  assert.ok(failed instanceof ConnectError);
  assert.equal(failed.code, Code.NotFound);
  assert.equal(failed.details[0].type, "google.rpc.ErrorInfo");
}
"""


def test_connect_client_reads_writes_and_receives_errors() -> None:
    typescript = LANGUAGES["typescript"]
    typescript.make()
    with LocalCluster(1) as cluster, front(cluster.endpoints) as gateway:
        command = ["node", "--input-type=module", "--eval", STORY, f"http://127.0.0.1:{gateway.port}"]
        subprocess.run(command, cwd=typescript.directory, check=True)
