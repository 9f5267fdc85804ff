package main

import (
	"fmt"
	"slices"
)

const (
	// Rotation is the number of keys that single puts and gets use in turn.
	rotation = 1_000
	// BatchMax is etcd's default limit on the operations of a transaction.
	batchMax = 128
	// BatchCallers is the concurrency with which batches of input are written.
	batchCallers = 4
	// FirstPageKeys is the page size of Kubernetes.
	firstPageKeys = 500
)

type basicStore interface {
	put(key, value string)
	// Get returns the size of the value.
	get(key string) int
	// List reads all keys and values with a prefix, and returns their number.
	list(prefix string) int
}

type store interface {
	basicStore
	// CompareAndSet requires this revision of the key, and returns its new revision.
	compareAndSet(key string, revision int64, value string) int64
	// PutIfExists writes the keys in a transaction, which requires that guard exists.
	putIfExists(guard string, keys []string, value string)
	batch(keys []string, value string)
	deleteRange(prefix string) int
	stream(prefix string) int
	count(prefix string) int
	page(prefix string, limit int) int
	// Revision returns the current revision of the store.
	revision() int64
}

type ownerStore interface {
	putOwned(owner, key, value string)
	listOwned(owner string) int
}

// Prefix returns a part of the key space that only this process uses. The secured nodes grant access to "key".
func (s *setup) prefix(part any) string { return fmt.Sprintf("key/%s/%v/", s.name, part) }

func (s *setup) store() store { return s.native.(store) }

// Numbered returns so many names with a prefix, in sorted order.
func numbered(prefix string, count int) []string {
	names := make([]string, count)
	for number := range names {
		names[number] = fmt.Sprintf("%s%08d", prefix, number)
	}
	return names
}

func fill(into store, keys []string, value string) {
	batches := slices.Collect(slices.Chunk(keys, batchMax))
	each(len(batches), batchCallers, func(number int) { into.batch(batches[number], value) })
}

// SharedRange returns the prefix of size keys, which it writes unless an earlier process has.
// `bench/features/go_clients.py` has the same prefix.
func (s *setup) sharedRange() string {
	prefix := fmt.Sprintf("key/range/%d/", s.size)
	if s.store().count(prefix) != s.size {
		fill(s.store(), numbered(prefix, s.size), s.value)
	}
	return prefix
}

func put(s *setup, client basicStore) trial {
	keys := numbered(s.prefix("put"), rotation)
	return trial{
		call:   func(_, number int) { client.put(keys[number%rotation], s.value) },
		verify: func(calls int) { expect("keys", s.store().count(s.prefix("put")), min(calls, rotation)) },
	}
}

func get(s *setup, client basicStore) trial {
	// Large values get fewer keys, which fit in one request.
	keys := numbered(s.prefix("get"), min(rotation, 1+500_000/len(s.value)))
	fill(s.store(), keys, s.value)
	return trial{call: func(_, number int) { expect("bytes", client.get(keys[number%len(keys)]), len(s.value)) }}
}

func compareAndSet(s *setup, client store) trial {
	keys, revisions := numbered(s.prefix("cas"), s.callers), make([]int64, s.callers)
	return trial{call: func(caller, _ int) {
		revisions[caller] = client.compareAndSet(keys[caller], revisions[caller], s.value)
	}}
}

func txn(s *setup, client store) trial {
	guard, keys := s.prefix("guard"), numbered(s.prefix("txn"), 2*rotation)
	s.store().put(guard, s.value)
	return trial{
		call:   func(_, number int) { client.putIfExists(guard, keys[number%rotation*2:][:2], s.value) },
		verify: func(calls int) { expect("keys", s.store().count(s.prefix("txn")), 2*min(calls, rotation)) },
	}
}

func batch(s *setup, client store) trial {
	keys := numbered(s.prefix("batch"), s.size)
	return trial{
		call:   func(_, _ int) { client.batch(keys, s.value) },
		verify: func(int) { expect("keys", s.store().count(s.prefix("batch")), s.size) },
	}
}

// ImportKeys stands in for an import command, which etcd lacks.
func importKeys(s *setup, client store) trial {
	keys := numbered(s.prefix("import"), s.size)
	return trial{
		prepare: func() { s.store().deleteRange(s.prefix("import")) },
		call:    func(_, _ int) { fill(client, keys, s.value) },
		verify:  func(int) { expect("keys", s.store().count(s.prefix("import")), s.size) },
	}
}

func deleteRange(s *setup, client store) trial {
	prefix := s.prefix("delete")
	return trial{
		prepare: func() { fill(s.store(), numbered(prefix, s.size), s.value) },
		call:    func(_, _ int) { expect("deleted keys", client.deleteRange(prefix), s.size) },
	}
}

func putOwned(s *setup, client ownerStore) trial {
	owners := s.users(rotation)
	return trial{
		call: func(_, number int) { client.putOwned(owners[number%rotation], "key", s.value) },
		verify: func(calls int) {
			each(min(calls, rotation), setupCallers, func(number int) {
				expect("keys", client.listOwned(owners[number]), 1)
			})
		},
	}
}

func listOwned(s *setup, client ownerStore) trial {
	owner, keys := s.user("owner"), numbered("key", s.size)
	each(s.size, setupCallers, func(number int) { client.putOwned(owner, keys[number], s.value) })
	return trial{call: func(_, _ int) { expect("keys", client.listOwned(owner), s.size) }}
}

// Reading returns the trial of a call that finds every key of the shared range.
func (s *setup) reading(read func(prefix string) int) trial {
	prefix := s.sharedRange()
	return trial{call: func(_, _ int) { expect("keys", read(prefix), s.size) }}
}

func listRange(s *setup, client basicStore) trial { return s.reading(client.list) }

func streamRange(s *setup, client store) trial { return s.reading(client.stream) }

func countRange(s *setup, client store) trial { return s.reading(client.count) }

func firstPage(s *setup, client store) trial {
	prefix := s.sharedRange()
	return trial{call: func(_, _ int) {
		expect("keys", client.page(prefix, firstPageKeys), min(firstPageKeys, s.size))
	}}
}
