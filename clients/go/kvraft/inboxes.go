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
	commandsMax    = 1_000                   // of a frame
	receiveSilence = 1500 * time.Millisecond // a stream that has received something more recently stays at its node
)

// inboxes are those of all devices for which a client receives, over one stream to the leader. When that
// ends, each is attached anew.
type inboxes struct {
	nodes *nodes
	ctx   context.Context
	stop  context.CancelFunc
	wake  chan struct{} // has something when there may be a frame to send

	mu     sync.Mutex
	open   map[uint64]*inbox
	lastID uint64 // 0: no device was ever attached
	attach []*inbox
	due    map[*inbox]struct{} // have something to say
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

// add attaches a device from now on.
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
	s.look()
	return added
}

func (s *inboxes) newInbox(device Device) *inbox {
	s.lastID++
	return &inbox{
		all: s, id: s.lastID, device: device, messages: map[uint64]*Message{},
		ready: make(chan struct{}, 1), left: make(chan struct{}),
	}
}

// say notes that a device has something to say.
func (s *inboxes) say(of *inbox) {
	s.due[of] = struct{}{}
	s.look()
}

func (s *inboxes) look() {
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

// run keeps a stream to the leader while there are devices, for as long as the client is open.
func (s *inboxes) run() {
	pause, until := s.nodes.pacing(), time.Now().Add(s.nodes.timeout)
	for s.ctx.Err() == nil {
		if s.isEmpty() {
			select {
			case <-s.wake:
			case <-s.ctx.Done():
			}
			pause, until = s.nodes.pacing(), time.Now().Add(s.nodes.timeout)
			continue
		}
		leader, err := s.nodes.find(s.ctx)
		if err == nil {
			var hasServed bool
			if hasServed, err = s.stream(leader); hasServed {
				pause, until = s.nodes.pacing(), time.Now().Add(s.nodes.timeout)
			}
			s.nodes.forget(leader)
		}
		if !err.repeats() || time.Now().After(until) {
			s.failAll(err)
		}
		pause(s.ctx)
	}
}

// stream receives from a node until it does not serve any more. It tells whether a device was attached, and
// what went wrong.
func (s *inboxes) stream(at *node) (hasServed bool, _ *Error) {
	ctx, leave := context.WithCancel(s.ctx)
	defer leave()
	ctx, isRelayed := s.nodes.through(ctx, at)
	stream, err := kvraftv1.NewMessageServiceClient(at.conn).ReceiveMessages(ctx)
	if err != nil {
		return false, failed(err, at.address, false)
	}
	s.mu.Lock()
	s.attach, s.due = nil, map[*inbox]struct{}{}
	for _, each := range s.open {
		s.attach = append(s.attach, each)
	}
	s.look()
	s.mu.Unlock()
	began := time.Now()
	var heard atomic.Int64 // since began
	defer s.nodes.onStall(at, func() {
		if time.Since(began)-time.Duration(heard.Load()) >= receiveSilence {
			leave()
		}
	})()
	if isRelayed {
		go s.leaveRelay(ctx, at, leave)
	}
	sent := make(chan struct{})
	defer func() { leave(); <-sent }() // what it takes next belongs to the next stream
	go func() {
		defer close(sent)
		for ctx.Err() == nil {
			if commands := s.commands(); commands != nil {
				if stream.Send(&kvraftv1.ReceiveMessagesRequest{Commands: commands}) != nil {
					return // what is received says why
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
			return hasServed, broken(err, at.address)
		}
		heard.Store(int64(time.Since(began)))
		for _, event := range response.Events {
			hasServed = hasServed || event.GetAttached() != nil
			if moved := s.take(event); moved != nil {
				return hasServed, moved
			}
		}
	}
}

// leaveRelay ends a relayed stream once the leader is reachable.
func (s *inboxes) leaveRelay(ctx context.Context, at *node, leave context.CancelFunc) {
	for sleep(ctx, receiveSilence) {
		if s.nodes.isDirect(at) && !s.hasWorkers() {
			leave()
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

// commands returns what is to be said next; nil: nothing.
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

// take gives an event to its device. It returns an error if this node does not serve any more.
func (s *inboxes) take(event *kvraftv1.ReceiveEvent) *Error {
	s.mu.Lock()
	defer s.mu.Unlock()
	to := s.open[event.AttachmentId]
	if to == nil {
		return nil
	}
	end := event.GetClosed()
	if end == nil {
		to.take(event)
		return nil
	}
	failure := told(end.Code, end.Reason, end.Message, false)
	switch {
	case failure.repeats():
		return failure
	case failure.Code == codes.OK:
		to.end(nil) // it was detached
	default:
		to.end(failure)
	}
	return nil
}
