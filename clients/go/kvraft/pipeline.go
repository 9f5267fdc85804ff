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

// pipeline carries the calls of a client: all that wait together, over one stream, to the leader if that is
// among the nodes. What may have been applied when a stream ends goes out again over the next one, under its
// number.
type pipeline struct {
	nodes *nodes
	ctx   context.Context
	stop  context.CancelFunc
	begin sync.Once
	wake  chan struct{} // has something when there may be a batch to send

	mu            sync.Mutex
	batches       batches
	isRegistering bool
	isLeaving     bool        // what is under way is finished, and nothing new is begun
	isAwaiting    bool        // an answer
	silence       *time.Timer // runs meanwhile, and ends the stream
	failure       *Error      // the last one
}

func newPipeline(nodes *nodes) *pipeline {
	ctx, stop := context.WithCancel(context.Background())
	return &pipeline{nodes: nodes, ctx: ctx, stop: stop, wake: make(chan struct{}, 1)}
}

// do returns when a call is answered, or its time is up.
func (p *pipeline) do(ctx context.Context, c *call) error {
	if len(c.command) > commandBytesMax {
		return newError(MessageTooLarge, codes.ResourceExhausted, "the request exceeds the limit of 4 MiB")
	}
	c.deadline, _ = ctx.Deadline() // Invoke has set one
	c.timeout = time.Until(c.deadline)
	p.begin.Do(func() { go p.run() })
	p.mu.Lock()
	if p.ctx.Err() != nil {
		p.mu.Unlock()
		return closed()
	}
	waiting := p.batches.waiting(c.isWrite())
	*waiting = append(*waiting, c)
	p.mu.Unlock()
	p.look()
	select {
	case <-c.done:
	case <-ctx.Done():
		if err := p.giveUp(ctx, c); err != nil {
			return err
		}
	}
	if c.err != nil {
		return c.err
	}
	c.take()
	return nil
}

// giveUp lets go of a call whose time is up. It returns nil if the answer was faster.
func (p *pipeline) giveUp(ctx context.Context, c *call) *Error {
	p.mu.Lock()
	defer p.mu.Unlock()
	select {
	case <-c.done:
		return nil
	default:
	}
	c.isGone = true
	maybeApplied := c.isInDoubt || (c.batch != nil && c.batch.isUnknown())
	if c.batch != nil && !c.batch.isWanted() {
		if c.isWrite() && ctx.Err() == context.DeadlineExceeded {
			p.batches.limits.of(c.batch.calls[0]).noteTimeout(len(c.batch.calls))
		}
		p.batches.drop(c.batch)
		p.look()
	}
	return late(ctx, p.failure, maybeApplied)
}

func (p *pipeline) close() {
	p.mu.Lock()
	p.stop()
	p.batches.failAll(closed())
	client := p.batches.client
	p.mu.Unlock()
	if client != 0 {
		ctx, cancel := context.WithTimeout(context.Background(), askTimeout)
		defer cancel()
		// If nobody hears it, the cluster forgets the client when it was idle for long.
		kvraftv1.NewClientServiceClient(p.nodes.current().conn).UnregisterClient(
			ctx, &kvraftv1.UnregisterClientRequest{ClientId: client})
	}
}

func closed() *Error {
	return newError(Closed, codes.Canceled, "the client is closed")
}

func (p *pipeline) look() {
	select {
	case p.wake <- struct{}{}:
	default:
	}
}

// run uses one stream after the other for as long as the client is open.
func (p *pipeline) run() {
	pause := p.nodes.pacing()
	for p.isWanted() {
		at := p.nodes.current()
		if p.stream(at) {
			pause = p.nodes.pacing()
		}
		if !p.nodes.follow() {
			p.nodes.leave(at)
			pause(p.ctx)
		}
	}
}

// isWanted waits until there is something to do. It returns false when the client is closed.
func (p *pipeline) isWanted() bool {
	for p.ctx.Err() == nil {
		p.mu.Lock()
		isWanted := p.batches.isWanted()
		p.mu.Unlock()
		if isWanted {
			return true
		}
		select {
		case <-p.wake:
		case <-p.ctx.Done():
		}
	}
	return false
}

// stream sends batches to a node until the stream ends or is left, and tells whether any was answered.
func (p *pipeline) stream(at *node) (hasServed bool) {
	ctx, leave := context.WithCancel(p.ctx)
	defer leave()
	stream, err := kvraftv1.NewPipelineServiceClient(at.conn).Pipeline(ctx)
	if err != nil {
		p.note(failed(err, at.address, false))
		return false
	}
	p.mu.Lock()
	p.isLeaving, p.isAwaiting = false, false
	p.batches.restart()
	p.silence = time.AfterFunc(time.Hour, leave)
	defer p.silence.Stop()
	p.mu.Unlock()
	var failure *Error
	var receiver sync.WaitGroup
	receiver.Go(func() {
		defer leave()
		for {
			response, err := stream.Recv()
			if err != nil {
				failure = failed(err, at.address, true)
				p.note(failure)
				return
			}
			hasServed = hasServed || response.Error == nil
			if p.take(response, at) {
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

// settle handles the status that ended a stream. Whatever it says, writes in flight may have been applied,
// unless the node read nothing.
func (p *pipeline) settle(failure *Error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if failure.isUnread {
		for _, each := range p.batches.underWay {
			each.isOpen = false
		}
	}
	if failure.Code == codes.Unauthenticated || failure.Code == codes.PermissionDenied {
		unsent := *failure
		unsent.MaybeApplied = false
		p.batches.failAll(&unsent)
	}
}

// note keeps what went wrong, for callers whose time is up.
func (p *pipeline) note(failure *Error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if failure.Code != codes.Canceled { // the client itself has left
		p.failure = failure
	}
}

func (p *pipeline) send(ctx context.Context, stream grpc.ClientStream) {
	for ctx.Err() == nil {
		if next := p.next(); next != nil {
			if stream.SendMsg(next) != nil {
				return // what is received says why
			}
			continue
		}
		select {
		case <-p.wake:
			p.letJoin()
		case <-ctx.Done():
		}
	}
}

// letJoin waits until no more calls come: those who were answered together call again together, and are to
// travel together again.
func (p *pipeline) letJoin() {
	for before, waiting := -1, 0; before != waiting; {
		runtime.Gosched()
		p.mu.Lock()
		before, waiting = waiting, len(p.batches.reads)+len(p.batches.writes)
		p.mu.Unlock()
	}
}

// next returns what is to be sent now; nil: nothing.
func (p *pipeline) next() *kvraftv1.PipelineRequest {
	p.mu.Lock()
	defer p.mu.Unlock()
	if len(p.batches.writes) > 0 && p.batches.client == 0 && !p.isRegistering {
		p.isRegistering = true
		go p.register()
	}
	next := p.batches.next(p.isLeaving)
	if next != nil && !p.isAwaiting {
		p.isAwaiting = true
		p.silence.Reset(p.nodes.timeout / 2)
	}
	return next
}

// take deals with an answer, and tells whether the stream is to be left now: for another node, or for the
// leader once all is finished that is under way.
func (p *pipeline) take(response *kvraftv1.PipelineResponse, at *node) bool {
	if response.Header != nil {
		p.nodes.hear(response.Header, at)
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if failure := p.batches.take(response); failure != nil {
		p.failure = failure
		return true
	}
	p.look()
	p.isLeaving = p.isLeaving || p.nodes.better(at)
	p.isAwaiting = len(p.batches.underWay) > 0
	if p.isAwaiting {
		p.silence.Reset(p.nodes.timeout / 2)
	} else {
		p.silence.Stop()
	}
	return p.isLeaving && !p.isAwaiting
}

// register gets the client an id, with which its writes are numbered.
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
		failure.MaybeApplied = false // of the writes that wait
		p.failure = failure
		if !failure.repeats() && ctx.Err() == nil {
			for _, each := range p.batches.writes {
				each.end(failure)
			}
			p.batches.writes = nil
		}
	}
	p.look()
}
