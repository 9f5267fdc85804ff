package kvraft

import (
	"crypto/rand"
	"fmt"
	"hash/crc32"

	kvraftv1 "kvraft.dev/go/kvraft/v1"
)

// ShardOf returns the shard of a user or group.
func ShardOf(id string) uint32 {
	return crc32.ChecksumIEEE([]byte(id)) % 65536 / 64
}

// NewID returns a random user or group ID that begins with prefix and whose shard is labeled with region.
// Get the map from Cells.GetShardMap. It fails if no shard has that label.
func NewID(shardMap *kvraftv1.ShardMap, region, prefix string) (string, error) {
	shards := map[uint32]bool{}
	for _, each := range shardMap.GetRegions() {
		for i := uint32(0); each.Region == region && i < each.ShardCount; i++ {
			shards[each.FirstShard+i] = true
		}
	}
	for len(shards) > 0 {
		if id := prefix + rand.Text(); shards[ShardOf(id)] {
			return id, nil
		}
	}
	return "", fmt.Errorf("kvraft: no shard is labeled with region %q", region)
}
