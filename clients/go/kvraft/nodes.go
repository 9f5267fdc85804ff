package kvraft

import (
	"context"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/connectivity"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/keepalive"
	"google.golang.org/grpc/metadata"

	kvraftv1 "kvraft.dev/go/kvraft/v1"
)

const (
	messageBytesMax = 4<<20 + 64<<10
	backoffMin      = 50 * time.Millisecond
	backoffMax      = time.Second
	controlTimeout  = time.Second
	electionTimeout = 2 * time.Second
	recheckInterval = 5 * time.Second // between attempts to reach the leader, while a follower relays

	findLeaderHeader = "kvraft-find-leader" // without it, nodes do not disclose the leader's address to end users
	relayHeader      = "kvraft-relay"
)

// node is one address of the cluster, and the connection to it.
type node struct {
	address string
	conn    *grpc.ClientConn
	monitor monitor
}

// nodes manages the connections to the cluster. The client uses one endpoint until it fails, and prefers the leader
// if that is an endpoint.
type nodes struct {
	endpoints []*node
	timeout   time.Duration
	options   []grpc.DialOption

	mu            sync.Mutex
	used          int
	leader        *node            // nil if unknown
	term          uint64           // the leader's term
	relay         *node            // a follower that relays calls, while the leader is unreachable
	lastDiscovery time.Time        // when a follower was last asked for the leader's address
	others        map[string]*node // leaders that are not endpoints, by address
}

func connect(config Config) (*nodes, error) {
	n := &nodes{timeout: config.Timeout, others: map[string]*node{}, options: dialOptions(config)}
	for _, address := range config.Endpoints {
		found, err := n.dial(address)
		if err != nil {
			n.close()
			return nil, err
		}
		n.endpoints = append(n.endpoints, found)
	}
	return n, nil
}

func dialOptions(config Config) []grpc.DialOption {
	options := []grpc.DialOption{
		grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithNoProxy(),
		grpc.WithDisableRetry(), // this package decides what is safe to retry
		grpc.WithDisableServiceConfig(),
		grpc.WithKeepaliveParams(keepalive.ClientParameters{
			Time: 10 * time.Second, Timeout: 5 * time.Second, PermitWithoutStream: true,
		}),
		grpc.WithConnectParams(grpc.ConnectParams{
			Backoff: backoff.Config{
				BaseDelay: 100 * time.Millisecond, Multiplier: 1.6, Jitter: 0.2, MaxDelay: time.Second,
			},
			MinConnectTimeout: connectTimeout,
		}),
		grpc.WithChainUnaryInterceptor(unaryOnceConnected),
		grpc.WithChainStreamInterceptor(streamOnceConnected),
		grpc.WithDefaultCallOptions(
			grpc.MaxCallSendMsgSize(messageBytesMax), grpc.MaxCallRecvMsgSize(messageBytesMax),
		),
	}
	if config.TLS != nil {
		options = append(options, grpc.WithTransportCredentials(reloadingTLS(config.TLS)))
	}
	if config.Token != nil {
		options = append(options, grpc.WithPerRPCCredentials(token{config.Token, config.isLocal()}))
	}
	return append(options, config.Options...)
}

func (n *nodes) dial(address string) (*node, error) {
	conn, err := grpc.NewClient(address, n.options...)
	return &node{address: address, conn: conn}, err
}

func (n *nodes) close() {
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, each := range n.endpoints {
		each.conn.Close()
	}
	for _, each := range n.others {
		each.conn.Close()
	}
}

// current returns the endpoint in use.
func (n *nodes) current() *node {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.endpoints[n.used]
}

// failOver moves from a failed node to the next endpoint, unless another call has already done so.
func (n *nodes) failOver(failedNode *node) {
	n.forget(failedNode)
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.endpoints[n.used] == failedNode {
		n.used = (n.used + 1) % len(n.endpoints)
	}
	if failedNode.conn.GetState() == connectivity.Connecting {
		for _, each := range n.endpoints { // all may have high latency, and sequential handshakes take too long
			each.conn.Connect()
		}
	}
}

// forget notes that a node no longer leads or relays.
func (n *nodes) forget(leader *node) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.relay == leader {
		n.relay = nil
	}
	if n.leader == leader {
		n.leader, n.term = nil, 0 // terms start again after a restore
	}
}

// observe learns the leader from a response header. If a follower names another leader, it is asked for the
// address, at most once per second.
func (n *nodes) observe(header *kvraftv1.ResponseHeader, at *node) {
	n.mu.Lock()
	defer n.mu.Unlock()
	switch {
	case header.LeaderId == 0 || header.Term < n.term:
	case header.LeaderId == header.MemberId:
		n.leader, n.term, n.relay = at, header.Term, nil
	case (n.leader == nil || header.Term > n.term) && time.Since(n.lastDiscovery) > time.Second:
		n.lastDiscovery = time.Now()
		go n.discover(context.Background(), at)
	}
}

// hasBetter reports whether the leader is an endpoint other than this node.
func (n *nodes) hasBetter(used *node) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.leader != nil && n.leader != used && n.others[n.leader.address] == nil
}

// switchToLeader selects the leader if it is an endpoint, and reports whether the selection changed.
func (n *nodes) switchToLeader() bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	for index, each := range n.endpoints {
		if each == n.leader && index != n.used {
			n.used = index
			return true
		}
	}
	return false
}

// discover returns and records the leader that a node names, provided that the leader responds. Otherwise canRelay
// reports whether the node has a leader.
func (n *nodes) discover(ctx context.Context, at *node) (leader *node, canRelay bool, _ *Error) {
	status, err := at.status(ctx)
	if status == nil {
		return nil, false, err
	}
	if leader = n.leaderOf(status, at); leader == nil {
		return nil, false, nil
	}
	if leader != at {
		if own, _ := leader.status(ctx); own == nil {
			return nil, true, nil
		}
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	if status.Header.Term >= n.term {
		n.leader, n.term, n.relay = leader, status.Header.Term, nil
	}
	return n.leader, false, nil
}

// isDirect reports whether the leader itself has been reached. If not, it is tried again when that is due.
func (n *nodes) isDirect(relay *node) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.leader == nil && time.Since(n.lastDiscovery) > recheckInterval {
		n.lastDiscovery = time.Now()
		go n.discover(context.Background(), relay)
	}
	return n.leader != nil
}

// withRelay returns the context for a call to a node that findLeader returned, and whether that node is a relay.
func (n *nodes) withRelay(ctx context.Context, at *node) (context.Context, bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if at != n.relay {
		return ctx, false
	}
	return metadata.AppendToOutgoingContext(ctx, relayHeader, "1"), true
}

// leaderOf returns the leader that a status names; nil if the status is outdated or has no address.
func (n *nodes) leaderOf(status *kvraftv1.StatusResponse, at *node) *node {
	address := ""
	for _, member := range status.Members {
		if member.Id == status.Header.LeaderId {
			address = member.ClientAddress
		}
	}
	if status.Header.LeaderId == status.Header.MemberId {
		address = at.address
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	if address == "" || status.Header.Term < n.term {
		return nil
	}
	leader := n.others[address]
	for _, each := range n.endpoints {
		if each.address == address {
			leader = each
		}
	}
	if leader == nil {
		var err error
		if leader, err = n.dial(address); err != nil {
			return nil
		}
		n.others[address] = leader
	}
	return leader
}

// status returns a node's status. It returns nil if the call fails or the node knows no leader.
func (at *node) status(ctx context.Context) (*kvraftv1.StatusResponse, *Error) {
	ctx, cancel := context.WithTimeout(ctx, controlTimeout)
	defer cancel()
	ctx = metadata.AppendToOutgoingContext(ctx, findLeaderHeader, "1")
	status, err := kvraftv1.NewClusterServiceClient(at.conn).Status(ctx, &kvraftv1.StatusRequest{})
	if err != nil {
		return nil, readError(err, at.address)
	}
	if status.GetHeader().GetLeaderId() == 0 {
		return nil, nil
	}
	return status, nil
}

// findLeader returns the leader, or a follower that relays to it. While there is no leader, it waits for an
// election.
func (n *nodes) findLeader(ctx context.Context) (*node, *Error) {
	n.mu.Lock()
	leader, relay := n.leader, n.relay
	n.mu.Unlock()
	if leader != nil {
		return leader, nil
	}
	if relay != nil {
		n.isDirect(relay)
		return relay, nil
	}
	ctx, cancel := context.WithTimeout(ctx, electionTimeout+controlTimeout)
	defer cancel()
	var rejection atomic.Pointer[Error] // not final yet: a lagging node may not know a new token
	relays := make(chan *node, len(n.endpoints))
	leader = n.race(func(each *node) *node {
		found, canRelay, err := n.probe(ctx, each)
		if canRelay {
			relays <- each
		}
		if err != nil && (err.Code == codes.Unauthenticated || err.Code == codes.ResourceExhausted) {
			rejection.Store(err)
		}
		return found
	})
	if leader != nil {
		return leader, nil
	}
	if len(relays) > 0 {
		for range rand.N(len(relays)) { // spreads the load, and gets past a follower that cannot relay
			<-relays
		}
		n.mu.Lock()
		defer n.mu.Unlock()
		if n.relay == nil {
			n.relay = <-relays
		}
		return n.relay, nil
	}
	if err := rejection.Load(); err != nil {
		return nil, err
	}
	return nil, newError(NoLeader, codes.Unavailable, "no endpoint reported a leader")
}

// probe returns the leader according to one node, once an election in progress is over.
func (n *nodes) probe(ctx context.Context, at *node) (leader *node, canRelay bool, err *Error) {
	// A node holds a linearizable read until a leader is elected.
	if err = at.read(ctx, electionTimeout); err != nil {
		return nil, false, err
	}
	leader, canRelay, err = n.discover(ctx, at)
	if err != nil && err.Code == codes.PermissionDenied {
		return at, false, nil // only a gateway's policy forbids Status, and a gateway routes to the leader itself
	}
	return leader, canRelay, err
}

// race runs query on all endpoints concurrently, and returns the first non-nil result, or nil.
func (n *nodes) race(query func(*node) *node) *node {
	results := make(chan *node, len(n.endpoints))
	for _, each := range n.endpoints {
		go func() { results <- query(each) }()
	}
	for range n.endpoints {
		if found := <-results; found != nil {
			return found
		}
	}
	return nil
}

// newBackoff returns a function to call after each failure. It sleeps once per round over the endpoints, with
// exponential backoff and jitter, and returns false if the context is done.
func (n *nodes) newBackoff() func(context.Context) bool {
	failures := 0
	return func(ctx context.Context) bool {
		failures++
		if failures%len(n.endpoints) == 0 {
			longest := min(backoffMax, backoffMin<<min(failures/len(n.endpoints)-1, 5))
			sleep(ctx, longest/2+rand.N(longest/2))
		}
		return ctx.Err() == nil
	}
}
