package kvraft

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc/codes"

	kvraftv1 "kvraft.dev/go/kvraft/v1"
)

const (
	commandsMax    = 1_000                   // per frame
	receiveSilence = 1500 * time.Millisecond // a stream that was active more recently does not fail over
)

// inboxes multiplexes all receiving devices of a client over one stream to the leader. When the stream ends, each
// device is reattached on the next one.
type inboxes struct {
	nodes *nodes
	ctx   context.Context
	stop  context.CancelFunc
	wake  chan struct{} // signaled when there may be a frame to send

	mu     sync.Mutex
	open   map[uint64]*inbox
	lastID uint64 // 0: no device was ever attached
	attach []*inbox
	due    map[*inbox]struct{} // inboxes that may have commands to send
}

func newInboxes(nodes *nodes) *inboxes {
	ctx, stop := context.WithCancel(context.Background())
	return &inboxes{
		nodes: nodes, ctx: ctx, stop: stop, wake: make(chan struct{}, 1),
		open: map[uint64]*inbox{}, due: map[*inbox]struct{}{},
	}
}

func (s *inboxes) close() {
	s.stop()
	s.failAll(closed())
}

// add creates an inbox for a device and schedules its attachment.
func (s *inboxes) add(device Device) *inbox {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.lastID == 0 {
		go s.run()
	}
	added := s.newInbox(device)
	s.open[added.id] = added
	s.attach = append(s.attach, added)
	if s.ctx.Err() != nil {
		added.end(closed())
	}
	s.notify()
	return added
}

func (s *inboxes) newInbox(device Device) *inbox {
	s.lastID++
	return &inbox{
		all: s, id: s.lastID, device: device, messages: map[uint64]*Message{},
		ready: make(chan struct{}, 1), ended: make(chan struct{}),
	}
}

// markDue schedules the sending of an inbox's commands.
func (s *inboxes) markDue(i *inbox) {
	s.due[i] = struct{}{}
	s.notify()
}

func (s *inboxes) notify() {
	select {
	case s.wake <- struct{}{}:
	default:
	}
}

func (s *inboxes) failAll(err *Error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, each := range s.open {
		each.end(err)
	}
}

func (s *inboxes) isEmpty() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.open) == 0
}

// run maintains a stream to the leader whenever there are devices, until the client is closed.
func (s *inboxes) run() {
	backOff, deadline := s.nodes.newBackoff(), time.Now().Add(s.nodes.timeout)
	for s.ctx.Err() == nil {
		if s.isEmpty() {
			select {
			case <-s.wake:
			case <-s.ctx.Done():
			}
			backOff, deadline = s.nodes.newBackoff(), time.Now().Add(s.nodes.timeout)
			continue
		}
		leader, err := s.nodes.findLeader(s.ctx)
		if err == nil {
			var hasServed bool
			if hasServed, err = s.stream(leader); hasServed {
				backOff, deadline = s.nodes.newBackoff(), time.Now().Add(s.nodes.timeout)
			}
			s.nodes.forget(leader)
		}
		if !err.isRetryable() || time.Now().After(deadline) {
			s.failAll(err)
		}
		backOff(s.ctx)
	}
}

// stream receives from a node until the stream fails. It returns whether any device was attached, and the error.
func (s *inboxes) stream(at *node) (hasServed bool, _ *Error) {
	ctx, cancel := context.WithCancel(s.ctx)
	defer cancel()
	ctx, isRelayed := s.nodes.withRelay(ctx, at)
	stream, err := kvraftv1.NewMessageServiceClient(at.conn).ReceiveMessages(ctx)
	if err != nil {
		return false, rpcError(err, at.address, false)
	}
	s.mu.Lock()
	s.attach, s.due = nil, map[*inbox]struct{}{}
	for _, each := range s.open {
		s.attach = append(s.attach, each)
	}
	s.notify()
	s.mu.Unlock()
	start := time.Now()
	var lastResponse atomic.Int64 // time of the last response, relative to start
	defer s.nodes.onStall(at, func() {
		if time.Since(start)-time.Duration(lastResponse.Load()) >= receiveSilence {
			cancel()
		}
	})()
	if isRelayed {
		go s.leaveRelay(ctx, at, cancel)
	}
	senderDone := make(chan struct{})
	defer func() { cancel(); <-senderDone }() // the sender must not take commands meant for the next stream
	go func() {
		defer close(senderDone)
		for ctx.Err() == nil {
			if commands := s.commands(); commands != nil {
				if stream.Send(&kvraftv1.ReceiveMessagesRequest{Commands: commands}) != nil {
					return // Recv reports the cause
				}
				continue
			}
			select {
			case <-s.wake:
			case <-ctx.Done():
			}
		}
	}()
	for {
		response, err := stream.Recv()
		if err != nil {
			return hasServed, readError(err, at.address)
		}
		lastResponse.Store(int64(time.Since(start)))
		for _, event := range response.Events {
			hasServed = hasServed || event.GetAttached() != nil
			if failure := s.handleEvent(event); failure != nil {
				return hasServed, failure
			}
		}
	}
}

// leaveRelay ends a relayed stream once the leader is reachable.
func (s *inboxes) leaveRelay(ctx context.Context, at *node, cancel context.CancelFunc) {
	for sleep(ctx, receiveSilence) {
		if s.nodes.isDirect(at) && !s.hasWorkers() {
			cancel()
		}
	}
}

// hasWorkers reports whether leaving the stream would count as a failed delivery.
func (s *inboxes) hasWorkers() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, each := range s.open {
		if each.device.FailOnDisconnect {
			return true
		}
	}
	return false
}

// commands returns the commands of the next frame, or nil.
func (s *inboxes) commands() []*kvraftv1.ReceiveCommand {
	s.mu.Lock()
	defer s.mu.Unlock()
	var found []*kvraftv1.ReceiveCommand
	for len(s.attach) > 0 && len(found) < commandsMax {
		next := s.attach[0]
		s.attach = s.attach[1:]
		if s.open[next.id] != nil {
			found = append(found, next.attach())
		}
	}
	for each := range s.due {
		if len(found) >= commandsMax {
			break
		}
		delete(s.due, each)
		if s.open[each.id] != nil {
			found = append(found, each.commands()...)
		}
	}
	return found
}

// handleEvent passes an event to its inbox. It returns an error if the stream must fail over.
func (s *inboxes) handleEvent(event *kvraftv1.ReceiveEvent) *Error {
	s.mu.Lock()
	defer s.mu.Unlock()
	target := s.open[event.AttachmentId]
	if target == nil {
		return nil
	}
	end := event.GetClosed()
	if end == nil {
		target.handleEvent(event)
		return nil
	}
	failure := itemError(end.Code, end.Reason, end.Message, false)
	switch {
	case failure.isRetryable():
		return failure
	case failure.Code == codes.OK:
		target.end(nil) // it was detached
	default:
		target.end(failure)
	}
	return nil
}
