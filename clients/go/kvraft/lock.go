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
	if err = lock.acquire(ctx, len(lock.Key)-16); err != nil {
		// Leave the queue, even if the context is done.
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), c.nodes.timeout)
		defer cancel()
		_ = lease.Release(ctx)
		return nil, err
	}
	return lock, nil
}

// acquire joins the queue of waiters and blocks until it is first. prefix is the length of the queue's key prefix.
func (l *Lock) acquire(ctx context.Context, prefix int) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	go func() {
		select {
		case <-l.Done():
			cancel()
		case <-ctx.Done():
		}
	}()
	created, err := l.client.KV.CompareAndSet(ctx, &kvraftv1.CompareAndSetRequest{
		Key: l.Key, LeaseId: l.ID, Update: &kvraftv1.CompareAndSetRequest_Value{Value: []byte{}},
	})
	if err != nil {
		return err
	}
	l.FencingToken = created.Header.Revision
	for {
		ahead, revision, err := l.predecessor(ctx, l.Key[:prefix])
		if err != nil || ahead == nil {
			return err
		}
		deletion := &kvraftv1.WatchCreate{
			Range:         &kvraftv1.KeyRange{Start: ahead, End: append(ahead, 0)},
			StartRevision: revision + 1,
			Exclude:       []kvraftv1.EventKind{kvraftv1.EventKind_EVENT_KIND_PUT},
		}
		for _, err := range l.client.Watch(ctx, deletion) {
			if lost := l.Err(); lost != nil {
				return lost
			}
			if err != nil && !errors.Is(err, Compacted) {
				return err
			}
			break // the predecessor was deleted, or the history was compacted: read the queue again
		}
	}
}

// predecessor returns the key of the waiter just ahead of this one, or nil if there is none, and the revision of
// the read.
func (l *Lock) predecessor(ctx context.Context, prefix []byte) (key []byte, revision uint64, err error) {
	var newest uint64
	isQueued := false
	request := &kvraftv1.RangeRequest{Range: &kvraftv1.KeyRange{Prefix: prefix}, PageSize: 1000, KeysOnly: true}
	for {
		page, err := l.client.KV.Range(ctx, request)
		if err != nil {
			return nil, 0, err
		}
		for _, waiter := range page.Kvs {
			isQueued = isQueued || waiter.CreateRevision == l.FencingToken
			if waiter.CreateRevision < l.FencingToken && waiter.CreateRevision > newest {
				key, newest = waiter.Key, waiter.CreateRevision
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
	if !isQueued {
		return nil, 0, leaseLost("the lease was lost before the lock was acquired")
	}
	return key, revision, nil
}
