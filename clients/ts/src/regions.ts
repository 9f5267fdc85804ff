import { randomUUID } from "node:crypto";
import { crc32 } from "node:zlib";
import type { ShardMap } from "./gen/kvraft/v1/cell_pb.js";

/** Returns the shard of a user or group. */
export function shardOf(id: string): number {
  return (crc32(id) & 0xffff) >>> 6;
}

/**
 * Returns a user or group ID whose shard is labeled with a region: the prefix and a random UUID. Get the map from
 * `client.cells.getShardMap`. Throws a RangeError if no shard has that label.
 */
export function newId(map: ShardMap | undefined, region: string, prefix = ""): string {
  const ranges = map?.regions.filter((each) => each.region === region && each.shardCount > 0) ?? [];
  while (ranges.length > 0) {
    const id = prefix + randomUUID();
    const shard = shardOf(id);
    if (ranges.some((each) => each.firstShard <= shard && shard < each.firstShard + each.shardCount)) return id;
  }
  throw new RangeError(`no shard is labeled with region ${region}`);
}
