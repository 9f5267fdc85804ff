import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { test } from "node:test";
import { promisify } from "node:util";
import { Client } from "kvraft";

test("a token requires TLS or a local endpoint", () => {
  const token = "secret";
  const tls = { caFile: "ca.pem" };
  new Client({ endpoints: ["127.0.0.1:1", "[::1]:1", "localhost:1", "unix:/run/kvraft"], token });
  new Client({ endpoints: ["node1:1"], token, tls });
  for (const remote of ["node1:1", "127.0.0.1.example.com:1"]) {
    assert.throws(() => new Client({ endpoints: ["127.0.0.1:1", remote], token }), TypeError);
  }
});

test("an idle client does not keep the process running", { timeout: 20_000 }, async () => {
  const program = `
    import { Client } from "kvraft";
    const client = new Client({ endpoints: ["127.0.0.1:1"], timeoutMs: 100 });
    await client.kv.put({ key: Buffer.from("a") }).catch((error) => console.log(error.maybeApplied));
  `;
  const { stdout } = await promisify(execFile)(process.execPath, ["--input-type=module", "--eval", program]);
  assert.equal(stdout, "false\n");
});
