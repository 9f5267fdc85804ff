package kvraft

import (
	"context"
	"runtime"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"

	kvraftv1 "kvraft.dev/go/kvraft/v1"
)

const commandBytesMax = 4 << 20

// pipeline sends a client's calls in batches over one stream, to the leader if that is an endpoint. When the stream
// ends, batches that may have been applied are resent on the next one with the same request ID.
type pipeline struct {
	nodes *nodes
	ctx   context.Context
	stop  context.CancelFunc
	start sync.Once
	wake  chan struct{} // signaled when there may be a batch to send

	mu            sync.Mutex
	batches       batches
	isRegistering bool
	isDraining    bool        // batches in flight finish, and no new ones are sent
	isAwaiting    bool        // a response is outstanding
	silence       *time.Timer // ends the stream if that response is overdue
	failure       *Error      // the most recent failure
}

func newPipeline(nodes *nodes) *pipeline {
	ctx, stop := context.WithCancel(context.Background())
	return &pipeline{nodes: nodes, ctx: ctx, stop: stop, wake: make(chan struct{}, 1)}
}

// do queues a call, and blocks until it completes or its context is done.
func (p *pipeline) do(ctx context.Context, c *call) error {
	if len(c.command) > commandBytesMax {
		return newError(MessageTooLarge, codes.ResourceExhausted, "the request exceeds the limit of 4 MiB")
	}
	c.deadline, _ = ctx.Deadline() // Invoke has set one
	c.timeout = time.Until(c.deadline)
	p.start.Do(func() { go p.run() })
	p.mu.Lock()
	if p.ctx.Err() != nil {
		p.mu.Unlock()
		return closed()
	}
	waiting := p.batches.queue(c.isWrite())
	*waiting = append(*waiting, c)
	p.mu.Unlock()
	p.notify()
	select {
	case <-c.done:
	case <-ctx.Done():
		if err := p.abandon(ctx, c); err != nil {
			return err
		}
	}
	if c.err != nil {
		return c.err
	}
	c.fillReply()
	return nil
}

// abandon gives up a call whose context is done. It returns nil if the call completed first.
func (p *pipeline) abandon(ctx context.Context, c *call) *Error {
	p.mu.Lock()
	defer p.mu.Unlock()
	select {
	case <-c.done:
		return nil
	default:
	}
	c.isFinished = true
	maybeApplied := c.isInDoubt || (c.batch != nil && c.batch.isInDoubt())
	if c.batch != nil && !c.batch.hasWaiters() {
		if c.isWrite() && ctx.Err() == context.DeadlineExceeded {
			p.batches.limits.of(c.batch.calls[0]).noteTimeout(len(c.batch.calls))
		}
		p.batches.drop(c.batch)
		p.notify()
	}
	return contextError(ctx, p.failure, maybeApplied)
}

func (p *pipeline) close() {
	p.mu.Lock()
	p.stop()
	p.batches.failAll(closed())
	client := p.batches.client
	p.mu.Unlock()
	if client != 0 {
		ctx, cancel := context.WithTimeout(context.Background(), controlTimeout)
		defer cancel()
		// Best effort: the cluster also expires idle clients.
		kvraftv1.NewClientServiceClient(p.nodes.current().conn).UnregisterClient(
			ctx, &kvraftv1.UnregisterClientRequest{ClientId: client})
	}
}

func closed() *Error {
	return newError(Closed, codes.Canceled, "the client is closed")
}

func (p *pipeline) notify() {
	select {
	case p.wake <- struct{}{}:
	default:
	}
}

// run opens successive streams until the client is closed.
func (p *pipeline) run() {
	backOff := p.nodes.newBackoff()
	for p.awaitWork() {
		at := p.nodes.current()
		if p.stream(at) {
			backOff = p.nodes.newBackoff()
		}
		if !p.nodes.switchToLeader() {
			p.nodes.failOver(at)
			backOff(p.ctx)
		}
	}
}

// awaitWork blocks until a call is pending. It returns false once the client is closed.
func (p *pipeline) awaitWork() bool {
	for p.ctx.Err() == nil {
		p.mu.Lock()
		hasWaiters := p.batches.hasWaiters()
		p.mu.Unlock()
		if hasWaiters {
			return true
		}
		select {
		case <-p.wake:
		case <-p.ctx.Done():
		}
	}
	return false
}

// stream sends batches to a node until the stream ends, and reports whether any batch succeeded.
func (p *pipeline) stream(at *node) (hasServed bool) {
	ctx, cancel := context.WithCancel(p.ctx)
	defer cancel()
	stream, err := kvraftv1.NewPipelineServiceClient(at.conn).Pipeline(ctx)
	if err != nil {
		p.recordFailure(rpcError(err, at.address, false))
		return false
	}
	p.mu.Lock()
	p.isDraining, p.isAwaiting = false, false
	p.batches.restart()
	p.silence = time.AfterFunc(time.Hour, cancel)
	defer p.silence.Stop()
	p.mu.Unlock()
	var failure *Error
	var receiver sync.WaitGroup
	receiver.Go(func() {
		defer cancel()
		for {
			response, err := stream.Recv()
			if err != nil {
				failure = rpcError(err, at.address, true)
				p.recordFailure(failure)
				return
			}
			hasServed = hasServed || response.Error == nil
			if p.handleResponse(response, at) {
				return
			}
		}
	})
	p.send(ctx, stream)
	receiver.Wait()
	if failure != nil {
		p.settle(failure)
	}
	return hasServed
}

// settle handles the status that ended a stream. Regardless of the status, writes in flight may have been applied,
// unless the node read nothing.
func (p *pipeline) settle(failure *Error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if failure.isUnread {
		for _, each := range p.batches.inFlight {
			each.isPending = false
		}
	}
	if failure.Code == codes.Unauthenticated || failure.Code == codes.PermissionDenied {
		unsent := *failure
		unsent.MaybeApplied = false
		p.batches.failAll(&unsent)
	}
}

// recordFailure saves a failure for the errors of calls that later time out.
func (p *pipeline) recordFailure(failure *Error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if failure.Code != codes.Canceled { // Canceled means that the client closed the stream
		p.failure = failure
	}
}

func (p *pipeline) send(ctx context.Context, stream grpc.ClientStream) {
	for ctx.Err() == nil {
		if next := p.next(); next != nil {
			if stream.SendMsg(next) != nil {
				return // Recv reports the cause
			}
			continue
		}
		select {
		case <-p.wake:
			p.coalesce()
		case <-ctx.Done():
		}
	}
}

// coalesce yields until the queues stop growing. Callers that got their responses together send their next calls
// together, and should share a batch again.
func (p *pipeline) coalesce() {
	for before, waiting := -1, 0; before != waiting; {
		runtime.Gosched()
		p.mu.Lock()
		before, waiting = waiting, len(p.batches.reads)+len(p.batches.writes)
		p.mu.Unlock()
	}
}

// next returns the request to send now, or nil.
func (p *pipeline) next() *kvraftv1.PipelineRequest {
	p.mu.Lock()
	defer p.mu.Unlock()
	if len(p.batches.writes) > 0 && p.batches.client == 0 && !p.isRegistering {
		p.isRegistering = true
		go p.register()
	}
	next := p.batches.next(p.isDraining)
	if next != nil && !p.isAwaiting {
		p.isAwaiting = true
		p.silence.Reset(p.nodes.timeout / 2)
	}
	return next
}

// handleResponse processes a response, and reports whether to close the stream: either to fail over, or to switch
// to the leader once no batch is in flight.
func (p *pipeline) handleResponse(response *kvraftv1.PipelineResponse, at *node) bool {
	if response.Header != nil {
		p.nodes.observe(response.Header, at)
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if failure := p.batches.handleResponse(response); failure != nil {
		p.failure = failure
		return true
	}
	p.notify()
	p.isDraining = p.isDraining || p.nodes.hasBetter(at)
	p.isAwaiting = len(p.batches.inFlight) > 0
	if p.isAwaiting {
		p.silence.Reset(p.nodes.timeout / 2)
	} else {
		p.silence.Stop()
	}
	return p.isDraining && !p.isAwaiting
}

// register obtains the client ID for the request IDs of writes.
func (p *pipeline) register() {
	ctx, cancel := context.WithTimeout(p.ctx, p.nodes.timeout)
	defer cancel()
	request, reply := &kvraftv1.RegisterClientRequest{}, &kvraftv1.RegisterClientResponse{}
	err := p.nodes.invoke(ctx, kvraftv1.ClientService_RegisterClient_FullMethodName, request, reply)
	p.mu.Lock()
	defer p.mu.Unlock()
	p.isRegistering = false
	p.batches.client, p.batches.sequence = reply.ClientId, 0
	if failure, ok := err.(*Error); ok {
		failure.MaybeApplied = false // the queued writes were never sent
		p.failure = failure
		if !failure.isRetryable() && ctx.Err() == nil {
			for _, each := range p.batches.writes {
				each.end(failure)
			}
			p.batches.writes = nil
		}
	}
	p.notify()
}
