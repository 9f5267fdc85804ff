package kvraft

import (
	"strings"
	"testing"

	kvraftv1 "kvraft.dev/go/kvraft/v1"
)

func TestNewIDIsInItsRegion(t *testing.T) {
	if alice, zoe := ShardOf("alice"), ShardOf("zoë"); alice != 753 || zoe != 948 {
		t.Fatalf("the shards are %d and %d", alice, zoe)
	}
	shardMap := &kvraftv1.ShardMap{Regions: []*kvraftv1.RegionRange{
		{FirstShard: 0, ShardCount: 1023, Region: "eu"},
		{FirstShard: 1023, ShardCount: 1, Region: "us"},
	}}
	if id, err := NewID(shardMap, "us", "group-"); err != nil || ShardOf(id) != 1023 || !strings.HasPrefix(id, "group-") {
		t.Fatalf("got %q, %v", id, err)
	}
	if _, err := NewID(shardMap, "asia", ""); err == nil {
		t.Fatal("a region without shards has an ID")
	}
}
