package kvraft

import (
	"context"
	"maps"
	"slices"

	"google.golang.org/grpc/codes"

	kvraftv1 "kvraft.dev/go/kvraft/v1"
)

const ephemeralMax = 1_000 // with so many waiting, messages that are stored nowhere are dropped

// inbox is what is known of the messages of one device that is attached. The node delivers a message again to
// every new attachment until its acknowledgement is applied; what was handed out and comes again is passed
// over here.
type inbox struct {
	all       *inboxes // whose mutex guards all of it
	id        uint64   // on the stream
	device    Device
	ready     chan struct{} // has something when next may return
	waiting   []*Message    // to be handed out
	messages  map[uint64]*Message
	delivered uint64 // the highest number of this attachment: no later one can be acknowledged
	revision  uint64 // of the device's registration, with which its numbers began
	isLeaving bool
	left      chan struct{} // closed at the end
	err       error
}

// first returns the next message that is there, or why there will be none.
func (i *inbox) first() (*Message, error) {
	i.all.mu.Lock()
	defer i.all.mu.Unlock()
	if len(i.waiting) == 0 {
		return nil, i.err
	}
	message := i.waiting[0]
	i.waiting = i.waiting[1:]
	return message, nil
}

func (i *inbox) look() {
	select {
	case i.ready <- struct{}{}:
	default:
	}
}

func (i *inbox) isOpen() bool { return i.all.open[i.id] != nil }

// settle notes what the application says of a message, once.
func (i *inbox) settle(m *Message, state messageState, nack *kvraftv1.Nack) {
	i.all.mu.Lock()
	defer i.all.mu.Unlock()
	if m.state != handedOut || m.Seq == 0 {
		return
	}
	m.state, m.isNew, m.nack = state, true, nack
	switch {
	case !i.isOpen():
		m.end(i.err)
	case i.messages[m.Seq] != m: // it has left the queue since
		m.end(nil)
	default:
		i.all.say(i)
	}
}

func (m *Message) end(err error) {
	m.err = err
	close(m.done)
}

// attach returns the command that begins anew: what was on its way is lost, and everything that is open comes
// again.
func (i *inbox) attach() *kvraftv1.ReceiveCommand {
	for seq, m := range i.messages {
		m.isNew = m.state == acknowledged
		if m.state == refused {
			delete(i.messages, seq)
		}
	}
	i.delivered = 0 // until the node says where it begins, nothing can be acknowledged
	if i.isLeaving {
		i.all.say(i)
	}
	attach := &kvraftv1.ReceiveCommand_Attach{
		AttachmentId: i.id, UserId: i.device.UserID, DeviceId: i.device.DeviceID, Epoch: i.device.Epoch,
		WindowMessages: i.device.Window, FailOnDisconnect: i.device.FailOnDisconnect,
	}
	return &kvraftv1.ReceiveCommand{Command: &kvraftv1.ReceiveCommand_Attach_{Attach: attach}}
}

// commands returns what is to be said now.
func (i *inbox) commands() []*kvraftv1.ReceiveCommand {
	said := &kvraftv1.ReceiveCommand_Acknowledge{AttachmentId: i.id}
	isOpen := false  // whether a message before this one was not acknowledged
	hasMore := false // whether something can be said only when its message has come again
	for _, seq := range slices.Sorted(maps.Keys(i.messages)) {
		m := i.messages[seq]
		isOpen = isOpen || m.state != acknowledged
		if !m.isNew {
			continue
		}
		if seq > i.delivered {
			hasMore = true
			continue
		}
		m.isNew = false
		switch {
		case m.state == refused:
			said.Nacks = append(said.Nacks, m.nack)
		case isOpen:
			said.Seqs = append(said.Seqs, seq)
		default:
			said.ThroughSeq = seq
		}
	}
	var commands []*kvraftv1.ReceiveCommand
	if said.ThroughSeq != 0 || said.Seqs != nil || said.Nacks != nil {
		acknowledge := &kvraftv1.ReceiveCommand_Acknowledge_{Acknowledge: said}
		commands = append(commands, &kvraftv1.ReceiveCommand{Command: acknowledge})
	}
	if i.isLeaving && !hasMore {
		detach := &kvraftv1.ReceiveCommand_Detach_{Detach: &kvraftv1.ReceiveCommand_Detach{AttachmentId: i.id}}
		commands = append(commands, &kvraftv1.ReceiveCommand{Command: detach})
	}
	return commands
}

// take deals with what the node says of the device, but for its end.
func (i *inbox) take(event *kvraftv1.ReceiveEvent) {
	if i.isLeaving {
		i.all.say(i) // afterwards there may be nothing left to say
	}
	switch event := event.Event.(type) {
	case *kvraftv1.ReceiveEvent_Attached_:
		if event.Attached.DeviceRevision != i.revision {
			// Another life of the device: its numbers began anew, and what was there before is gone.
			i.confirm(func(uint64) bool { return true })
			i.revision = event.Attached.DeviceRevision
		}
		i.delivered = event.Attached.AckFloor
		i.confirm(func(seq uint64) bool { return seq <= event.Attached.AckFloor })
	case *kvraftv1.ReceiveEvent_Delivery:
		i.deliver(event.Delivery)
	case *kvraftv1.ReceiveEvent_AckConfirmed_:
		i.confirm(func(seq uint64) bool {
			return seq <= event.AckConfirmed.AckFloor || slices.Contains(event.AckConfirmed.Seqs, seq)
		})
	case *kvraftv1.ReceiveEvent_CommandRefused_:
		refused := event.CommandRefused
		i.end(told(refused.Code, refused.Reason, refused.Message, false))
	}
}

// confirm lets go of messages that are not in the queue any more.
func (i *inbox) confirm(isGone func(uint64) bool) {
	for seq, m := range i.messages {
		if isGone(seq) {
			if m.state == acknowledged {
				m.end(nil)
			}
			delete(i.messages, seq)
		}
	}
}

func (i *inbox) deliver(delivery *kvraftv1.Delivery) {
	seq := delivery.Seq
	if seq != 0 {
		// What was acknowledged and did not come again before this one is gone.
		i.confirm(func(each uint64) bool {
			return i.delivered < each && each < seq && i.messages[each].state == acknowledged
		})
		i.delivered = max(i.delivered, seq)
		if known := i.messages[seq]; known != nil && known.state != refused {
			i.all.say(i) // it was acknowledged and lost, perhaps, and can be said again now
			return
		}
	} else if len(i.waiting) >= ephemeralMax {
		return
	}
	message := &Message{Delivery: delivery, inbox: i, done: make(chan struct{})}
	if seq != 0 {
		i.messages[seq] = message
	} else {
		close(message.done)
	}
	i.waiting = append(i.waiting, message)
	i.look()
}

// end notes that the attachment is over; nil: in good order. Which acknowledgements reached the log nobody
// says any more.
func (i *inbox) end(err error) {
	if !i.isOpen() {
		return
	}
	delete(i.all.open, i.id)
	if i.err = err; err == nil {
		i.err = newError(SessionClosed, codes.Aborted, "the receiver is closed; the message will be redelivered")
	}
	for _, m := range i.messages {
		if m.state == acknowledged {
			unknown := newError(OutcomeUnknown, codes.Unavailable, "the receiver closed before the acknowledgement was confirmed")
			unknown.MaybeApplied = true
			m.end(unknown)
		}
	}
	close(i.left)
	i.look()
}

// leave says what is still to be said, and waits for the node's word.
func (i *inbox) leave(ctx context.Context) {
	i.all.mu.Lock()
	i.isLeaving = true
	i.all.say(i)
	i.all.mu.Unlock()
	select {
	case <-i.left:
	case <-ctx.Done():
	}
	i.all.mu.Lock()
	defer i.all.mu.Unlock()
	i.end(nil)
}
