package main

import (
	"sync/atomic"
	"time"
)

// TTL outlasts every measurement.
const ttl = 30 * time.Minute

type leaser interface {
	grant() int64
	revoke(lease int64)
	// KeepAlive returns the lease's new TTL.
	keepAlive(lease int64) time.Duration
}

type locker interface {
	// Lock waits for a lock, which has a lease of its own.
	lock(name string) (unlock func())
}

type expiringStore interface {
	putExpiring(key, value string)
	// Touch renews a key, and returns the size of its value.
	touch(key string) int
	count(prefix string) int
}

type counter interface {
	// Increment returns the new value.
	increment(key string) int64
}

func grantAndRevoke(_ *setup, client leaser) trial {
	// Revoking an unknown lease is an error.
	return trial{call: func(_, _ int) { client.revoke(client.grant()) }}
}

func keepAlive(s *setup, client leaser) trial {
	leases := make([]int64, s.callers)
	each(s.callers, setupCallers, func(caller int) { leases[caller] = client.grant() })
	return trial{call: func(caller, _ int) { expect("TTL", client.keepAlive(leases[caller]), ttl) }}
}

func lock(s *setup, client locker) trial {
	var holders atomic.Int64
	return trial{call: func(_, _ int) {
		unlock := client.lock(s.name)
		expect("holders", holders.Add(1), 1)
		time.Sleep(time.Microsecond) // lets a second holder show itself
		holders.Add(-1)
		unlock()
	}}
}

func putExpiring(s *setup, client expiringStore) trial {
	keys := numbered(s.prefix("ttl"), rotation)
	return trial{
		call:   func(_, number int) { client.putExpiring(keys[number%rotation], s.value) },
		verify: func(calls int) { expect("keys", client.count(s.prefix("ttl")), min(calls, rotation)) },
	}
}

func touch(s *setup, client expiringStore) trial {
	keys := numbered(s.prefix("touch"), rotation)
	each(rotation, setupCallers, func(number int) { client.putExpiring(keys[number], s.value) })
	return trial{call: func(_, number int) { expect("bytes", client.touch(keys[number%rotation]), len(s.value)) }}
}

func increment(s *setup, client counter) trial {
	key, verifications := s.prefix("counter"), 0
	return trial{
		call: func(_, _ int) { client.increment(key) },
		verify: func(calls int) {
			verifications++
			expect("counter", client.increment(key), int64(calls+verifications))
		},
	}
}
