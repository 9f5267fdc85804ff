package kvraft

import (
	"context"
	"errors"
	"fmt"
	"time"

	kvraftv1 "kvraft.dev/go/kvraft/v1"
)

// Lock is a distributed lock, held for the lifetime of its lease.
//
// A lock alone does not guarantee mutual exclusion: a holder paused beyond the TTL may continue after another
// acquires it. Send FencingToken to the protected resource, and reject tokens lower than the highest seen.
type Lock struct {
	*Lease
	// FencingToken is greater than the token of every previous holder.
	FencingToken uint64
	// Key exists while the lock is held. Compare it in a transaction to guard writes.
	Key []byte
}

// Lock waits for the named lock, in request order. The name is 1 to 400 bytes without NUL. Call Release to
// unlock.
func (c *Client) Lock(ctx context.Context, name string, ttl time.Duration) (*Lock, error) {
	lease, err := c.Hold(ctx, ttl)
	if err != nil {
		return nil, err
	}
	lock := &Lock{Lease: lease, Key: fmt.Appendf(nil, "kvraft/lock/%s\x00%016x", name, lease.ID)}
	if err = lock.enter(ctx, len(lock.Key)-16); err != nil {
		// Make way, also where the context has ended.
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), c.nodes.timeout)
		defer cancel()
		_ = lease.Release(ctx)
		return nil, err
	}
	return lock, nil
}

// enter takes a place at the end of the queue, whose keys begin with so many bytes, and waits until it is the
// first.
func (l *Lock) enter(ctx context.Context, prefix int) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	go func() {
		select {
		case <-l.Done():
			cancel()
		case <-ctx.Done():
		}
	}()
	taken, err := l.client.KV.CompareAndSet(ctx, &kvraftv1.CompareAndSetRequest{
		Key: l.Key, LeaseId: l.ID, Update: &kvraftv1.CompareAndSetRequest_Value{Value: []byte{}},
	})
	if err != nil {
		return err
	}
	l.FencingToken = taken.Header.Revision
	for {
		before, revision, err := l.before(ctx, l.Key[:prefix])
		if err != nil || before == nil {
			return err
		}
		gone := &kvraftv1.WatchCreate{
			Range:         &kvraftv1.KeyRange{Start: before, End: append(before, 0)},
			StartRevision: revision + 1,
			Exclude:       []kvraftv1.EventKind{kvraftv1.EventKind_EVENT_KIND_PUT},
		}
		for _, err := range l.client.Watch(ctx, gone) {
			if lost := l.Err(); lost != nil {
				return lost
			}
			if err != nil && !errors.Is(err, Compacted) {
				return err
			}
			break // it is gone, or so much has happened that only another look can tell
		}
	}
}

// before returns the key of the place right before this one, or nil if this is the first, and the revision at
// which it is.
func (l *Lock) before(ctx context.Context, prefix []byte) (key []byte, revision uint64, err error) {
	var newest uint64
	isThere := false
	request := &kvraftv1.RangeRequest{Range: &kvraftv1.KeyRange{Prefix: prefix}, PageSize: 1000, KeysOnly: true}
	for {
		page, err := l.client.KV.Range(ctx, request)
		if err != nil {
			return nil, 0, err
		}
		for _, place := range page.Kvs {
			isThere = isThere || place.CreateRevision == l.FencingToken
			if place.CreateRevision < l.FencingToken && place.CreateRevision > newest {
				key, newest = place.Key, place.CreateRevision
			}
		}
		if revision == 0 {
			revision = page.Header.Revision
		}
		if request.PageToken = page.NextPageToken; request.PageToken == "" {
			break
		}
	}
	if err := l.Err(); err != nil {
		return nil, 0, err
	}
	if !isThere {
		return nil, 0, leaseLost("the lease was lost before the lock was acquired")
	}
	return key, revision, nil
}
