package dev.kvraft;

import dev.kvraft.v1.ShardMap;
import java.nio.charset.StandardCharsets;
import java.util.BitSet;
import java.util.UUID;
import java.util.zip.CRC32;

/** Places users and groups in regions by their IDs. */
public final class Regions {
    private Regions() {}

    /** Returns the shard of a user or group. */
    public static int shardOf(String id) {
        CRC32 crc = new CRC32();
        crc.update(id.getBytes(StandardCharsets.UTF_8));
        return (int) (crc.getValue() % 65_536 / 64);
    }

    /**
     * Returns a user or group ID whose shard is labeled with a region: the prefix and a random UUID. Get the map from
     * {@link Client#cells()}.
     *
     * @throws IllegalArgumentException if no shard has that label
     */
    public static String newId(ShardMap map, String region, String prefix) {
        BitSet shards = new BitSet();
        map.getRegionsList().stream()
                .filter(each -> each.getRegion().equals(region))
                .forEach(each -> shards.set(each.getFirstShard(), each.getFirstShard() + each.getShardCount()));
        while (!shards.isEmpty()) {
            String id = prefix + UUID.randomUUID();
            if (shards.get(shardOf(id))) {
                return id;
            }
        }
        throw new IllegalArgumentException("no shard is labeled with region " + region);
    }
}
