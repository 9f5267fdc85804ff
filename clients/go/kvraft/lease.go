package kvraft

import (
	"context"
	"errors"
	"sync"
	"time"

	"google.golang.org/grpc/codes"

	kvraftv1 "kvraft.dev/go/kvraft/v1"
)

// Lease is renewed in the background until it is released or lost.
type Lease struct {
	// ID is the value for the LeaseId field of requests.
	ID uint64

	client *Client
	ttl    time.Duration
	done   chan struct{}

	mu     sync.Mutex
	sent   time.Time // when the last successful renewal was sent
	isOver bool
	err    error
}

// Hold grants a lease with the given TTL (at least 1 second) and renews it in the background, with failover.
func (c *Client) Hold(ctx context.Context, ttl time.Duration) (*Lease, error) {
	sent := time.Now()
	granted, err := c.Leases.GrantLease(ctx, &kvraftv1.GrantLeaseRequest{TtlMs: uint64(ttl.Milliseconds())})
	if err != nil {
		return nil, err
	}
	lease := &Lease{ID: granted.Lease.LeaseId, client: c, ttl: ttl, done: make(chan struct{}), sent: sent}
	go lease.keepAlive()
	return lease, nil
}

// Done returns a channel that is closed when the lease is released or may have expired.
func (l *Lease) Done() <-chan struct{} { return l.done }

// Err returns nil while the lease is held, and LeaseLost once it may have expired. It reads the clock, so it
// is accurate even if a process pause delays Done.
func (l *Lease) Err() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if !l.isOver && l.remainingLocked() <= 0 {
		l.end(leaseLost("the lease was not renewed in time"))
	}
	return l.err
}

// Release revokes the lease and deletes its keys and sessions. It returns LeaseLost if the lease was already
// lost.
func (l *Lease) Release(ctx context.Context) error {
	if err := l.Err(); err != nil {
		return err
	}
	l.mu.Lock()
	l.end(nil)
	l.mu.Unlock()
	_, err := l.client.Leases.RevokeLease(ctx, &kvraftv1.RevokeLeaseRequest{LeaseId: l.ID})
	if errors.Is(err, LeaseNotFound) {
		return nil
	}
	return err
}

// remainingLocked returns how long the lease is guaranteed to last, allowing 0.1% for clock drift. It uses the
// larger elapsed time of two clocks: the wall clock advances during suspend, and the monotonic clock is never
// reset.
func (l *Lease) remainingLocked() time.Duration {
	now := time.Now()
	return l.ttl - l.ttl/1000 - max(now.Sub(l.sent), now.Round(0).Sub(l.sent.Round(0)))
}

func leaseLost(message string) *Error {
	return newError(LeaseLost, codes.Aborted, message)
}

func (l *Lease) end(err error) {
	if !l.isOver {
		l.isOver, l.err = true, err
		close(l.done)
	}
}

// keepAlive renews the lease every third of its TTL. If an attempt gets no response within a sixth of the TTL, a
// concurrent one starts at the next node.
func (l *Lease) keepAlive() {
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	results := make(chan bool, 64)
	wait := l.ttl / 3
	for {
		select {
		case <-l.done:
			return
		case isRenewed := <-results:
			wait = min(200*time.Millisecond, l.ttl/30)
			if isRenewed {
				wait = l.ttl / 3
			}
		case <-time.After(min(wait, max(0, l.remaining()))):
			if l.Err() != nil {
				return
			}
			at := l.client.nodes.current()
			go func() { results <- l.renew(ctx, at) }()
			wait = l.ttl / 6
		}
	}
}

func (l *Lease) remaining() time.Duration {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.remainingLocked()
}

// renew makes one renewal attempt, with the TTL as its timeout.
func (l *Lease) renew(ctx context.Context, at *node) bool {
	failover := time.AfterFunc(l.ttl/6, func() { l.client.nodes.failOver(at) })
	defer failover.Stop()
	ctx, cancel := context.WithTimeout(ctx, l.ttl)
	defer cancel()
	sent := time.Now()
	request := &kvraftv1.KeepAliveLeaseRequest{LeaseId: l.ID}
	_, err := kvraftv1.NewLeaseServiceClient(at.conn).KeepAliveLease(ctx, request)
	l.mu.Lock()
	defer l.mu.Unlock()
	if err == nil {
		if sent.After(l.sent) {
			l.sent = sent
		}
		return true
	}
	failure := rpcError(err, at.address, true)
	if failure.Reason == LeaseNotFound {
		l.end(leaseLost("the lease has expired or was revoked"))
	} else if failure.isRetryable() {
		l.client.nodes.failOver(at)
	}
	return false
}
