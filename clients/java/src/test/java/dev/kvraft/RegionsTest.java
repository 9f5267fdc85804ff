package dev.kvraft;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.kvraft.v1.RegionRange;
import dev.kvraft.v1.ShardMap;
import org.junit.jupiter.api.Test;

class RegionsTest {
    @Test
    void aNewIdIsInItsRegion() {
        assertEquals(753, Regions.shardOf("alice"));
        assertEquals(948, Regions.shardOf("zoë"));
        ShardMap map = ShardMap.newBuilder()
                .addRegions(RegionRange.newBuilder().setShardCount(1023).setRegion("eu"))
                .addRegions(RegionRange.newBuilder()
                        .setFirstShard(1023)
                        .setShardCount(1)
                        .setRegion("us"))
                .build();
        String id = Regions.newId(map, "us", "group-");
        assertEquals(1023, Regions.shardOf(id));
        assertTrue(id.startsWith("group-"));
        assertThrows(IllegalArgumentException.class, () -> Regions.newId(map, "asia", ""));
    }
}
