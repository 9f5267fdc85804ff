package kvraft

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	kvraftv1 "kvraft.dev/go/kvraft/v1"
)

const (
	probeInterval = 1500 * time.Millisecond
	probeTimeout  = 5 * time.Second
	suspectAfter  = 500 * time.Millisecond // if a probe takes longer, the other nodes are probed too
	confirmAfter  = time.Second            // the node's remaining time to respond once another has responded
)

// monitor detects a stalled node: one that cannot serve a linearizable read while another node can. Its
// streams look idle, and share one probe.
type monitor struct {
	mu      sync.Mutex
	streams map[*func()]struct{}
	stop    context.CancelFunc
}

// onStall calls interrupt whenever a node is found stalled, until the returned function is called.
func (n *nodes) onStall(at *node, interrupt func()) (release func()) {
	if len(n.endpoints) == 1 && n.endpoints[0] == at {
		return func() {}
	}
	m := &at.monitor
	m.mu.Lock()
	defer m.mu.Unlock()
	if len(m.streams) == 0 {
		ctx, stop := context.WithCancel(context.Background())
		m.streams, m.stop = map[*func()]struct{}{}, stop
		go m.run(ctx, n, at)
	}
	m.streams[&interrupt] = struct{}{}
	return func() {
		m.mu.Lock()
		defer m.mu.Unlock()
		if delete(m.streams, &interrupt); len(m.streams) == 0 {
			m.stop()
		}
	}
}

func (m *monitor) run(ctx context.Context, n *nodes, at *node) {
	for sleep(ctx, probeInterval) {
		if n.isStalled(ctx, at) {
			m.mu.Lock()
			for interrupt := range m.streams {
				(*interrupt)()
			}
			m.mu.Unlock()
		}
	}
}

// isStalled probes a node, and compares it with the others if it is slow.
func (n *nodes) isStalled(ctx context.Context, at *node) bool {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	go func() {
		if at.read(ctx, probeTimeout) == nil {
			cancel()
		}
	}()
	if !sleep(ctx, suspectAfter) {
		return false
	}
	var roundTrip atomic.Int64
	serving := n.race(func(each *node) *node {
		// The first probe may wait for a connection or an election.
		if each == at || each.read(ctx, probeTimeout) != nil {
			return nil
		}
		start := time.Now()
		if each.read(ctx, probeTimeout) != nil {
			return nil
		}
		roundTrip.Store(int64(time.Since(start)))
		return each
	})
	if serving == nil {
		return false
	}
	// On a slow link, the node's first probe may only be waiting behind a large message.
	fresh, err := n.dial(at.address)
	if err != nil {
		return false
	}
	defer fresh.conn.Close()
	timeout := confirmAfter + 4*time.Duration(roundTrip.Load())
	return fresh.read(ctx, timeout, grpc.WaitForReady(true)) != nil && ctx.Err() == nil
}

// read returns why a node cannot serve a linearizable read. GetLease is the one that needs no permission.
func (at *node) read(ctx context.Context, timeout time.Duration, options ...grpc.CallOption) *Error {
	ctx, cancel := context.WithTimeout(metadata.AppendToOutgoingContext(ctx, findLeaderHeader, "1"), timeout)
	defer cancel()
	_, err := kvraftv1.NewLeaseServiceClient(at.conn).GetLease(ctx, &kvraftv1.GetLeaseRequest{LeaseId: 1}, options...)
	if err != nil {
		if failure := readError(err, at.address); failure.isRetryable() {
			return failure
		}
	}
	return nil
}

// sleep returns false if the context ends first.
func sleep(ctx context.Context, duration time.Duration) bool {
	select {
	case <-time.After(duration):
	case <-ctx.Done():
	}
	return ctx.Err() == nil
}
