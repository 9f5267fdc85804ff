import assert from "node:assert/strict";
import { test } from "node:test";
import { create } from "@bufbuild/protobuf";
import { newId, shardOf } from "kvraft";
import { ShardMapSchema } from "kvraft/v1/cell";

test("a new ID is in its region", () => {
  assert.deepEqual(["alice", "zoë"].map(shardOf), [753, 948]);
  const regions = [
    { firstShard: 0, shardCount: 1023, region: "eu" },
    { firstShard: 1023, shardCount: 1, region: "us" },
  ];
  const map = create(ShardMapSchema, { regions });
  const id = newId(map, "us", "group-");
  assert.equal(shardOf(id), 1023);
  assert.match(id, /^group-/);
  assert.throws(() => newId(map, "asia"), RangeError);
});
