package kvraft

import (
	"context"
	"maps"
	"slices"

	"google.golang.org/grpc/codes"

	kvraftv1 "kvraft.dev/go/kvraft/v1"
)

const ephemeralMax = 1_000 // ephemeral messages are dropped while this many messages are buffered

// inbox tracks the messages of one attached device. The node redelivers a message to every new attachment until its
// acknowledgement is applied. The inbox skips those that the application has already received.
type inbox struct {
	all         *inboxes // its mutex guards this inbox
	id          uint64   // the attachment ID on the stream
	device      Device
	ready       chan struct{} // signaled when next may be able to return
	waiting     []*Message    // not yet passed to the application
	messages    map[uint64]*Message
	delivered   uint64 // the highest sequence number of this attachment; later ones cannot be acknowledged
	revision    uint64 // of the device's registration, at which its sequence numbers started
	isDetaching bool
	ended       chan struct{} // closed when the attachment ends
	err         error
}

// poll returns the next buffered message, or the error that ended the inbox. It does not block.
func (i *inbox) poll() (*Message, error) {
	i.all.mu.Lock()
	defer i.all.mu.Unlock()
	if len(i.waiting) == 0 {
		return nil, i.err
	}
	message := i.waiting[0]
	i.waiting = i.waiting[1:]
	return message, nil
}

func (i *inbox) notify() {
	select {
	case i.ready <- struct{}{}:
	default:
	}
}

func (i *inbox) isOpen() bool { return i.all.open[i.id] != nil }

// settle records the application's ack or nack. Only the first one for a message counts.
func (i *inbox) settle(m *Message, state messageState, nack *kvraftv1.Nack) {
	i.all.mu.Lock()
	defer i.all.mu.Unlock()
	if m.state != unsettled || m.Seq == 0 {
		return
	}
	m.state, m.needsSend, m.nack = state, true, nack
	switch {
	case !i.isOpen():
		m.end(i.err)
	case i.messages[m.Seq] != m: // no longer in the queue
		m.end(nil)
	default:
		i.all.markDue(i)
	}
}

func (m *Message) end(err error) {
	m.err = err
	close(m.done)
}

// attach returns the command that starts a new attachment. Commands in flight are lost, and every unacknowledged
// message will be redelivered.
func (i *inbox) attach() *kvraftv1.ReceiveCommand {
	for seq, m := range i.messages {
		m.needsSend = m.state == acknowledged
		if m.state == nacked {
			delete(i.messages, seq)
		}
	}
	i.delivered = 0 // nothing can be acknowledged until the node reports the ack floor
	if i.isDetaching {
		i.all.markDue(i)
	}
	attach := &kvraftv1.ReceiveCommand_Attach{
		AttachmentId: i.id, UserId: i.device.UserID, DeviceId: i.device.DeviceID, Epoch: i.device.Epoch,
		WindowMessages: i.device.Window, FailOnDisconnect: i.device.FailOnDisconnect,
		SilentMessages: true, // for nodes of 0.9.0
	}
	return &kvraftv1.ReceiveCommand{Command: &kvraftv1.ReceiveCommand_Attach_{Attach: attach}}
}

// commands returns the commands that are ready to send.
func (i *inbox) commands() []*kvraftv1.ReceiveCommand {
	ack := &kvraftv1.ReceiveCommand_Acknowledge{AttachmentId: i.id}
	hasGap := false  // whether an earlier message is unacknowledged
	hasMore := false // whether an ack or nack must wait for its message to be redelivered
	for _, seq := range slices.Sorted(maps.Keys(i.messages)) {
		m := i.messages[seq]
		hasGap = hasGap || m.state != acknowledged
		if !m.needsSend {
			continue
		}
		if seq > i.delivered {
			hasMore = true
			continue
		}
		m.needsSend = false
		switch {
		case m.state == nacked:
			ack.Nacks = append(ack.Nacks, m.nack)
		case hasGap:
			ack.Seqs = append(ack.Seqs, seq)
		default:
			ack.ThroughSeq = seq
		}
	}
	var commands []*kvraftv1.ReceiveCommand
	if ack.ThroughSeq != 0 || ack.Seqs != nil || ack.Nacks != nil {
		acknowledge := &kvraftv1.ReceiveCommand_Acknowledge_{Acknowledge: ack}
		commands = append(commands, &kvraftv1.ReceiveCommand{Command: acknowledge})
	}
	if i.isDetaching && !hasMore {
		detach := &kvraftv1.ReceiveCommand_Detach_{Detach: &kvraftv1.ReceiveCommand_Detach{AttachmentId: i.id}}
		commands = append(commands, &kvraftv1.ReceiveCommand{Command: detach})
	}
	return commands
}

// handleEvent handles every event of the attachment except Closed.
func (i *inbox) handleEvent(event *kvraftv1.ReceiveEvent) {
	if i.isDetaching {
		i.all.markDue(i) // the event may allow the Detach to be sent
	}
	switch event := event.Event.(type) {
	case *kvraftv1.ReceiveEvent_Attached_:
		if event.Attached.DeviceRevision != i.revision {
			// The device was registered again: its sequence numbers restarted, and its old queue is gone.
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
		i.end(itemError(refused.Code, refused.Reason, refused.Message, false))
	}
}

// confirm removes the messages that are no longer in the queue, and completes their acknowledgements.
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
		// An acknowledged message that was not redelivered before this one has left the queue.
		i.confirm(func(each uint64) bool {
			return i.delivered < each && each < seq && i.messages[each].state == acknowledged
		})
		i.delivered = max(i.delivered, seq)
		if known := i.messages[seq]; known != nil && known.state != nacked {
			i.all.markDue(i) // its acknowledgement may have been lost, and can be resent now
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
	i.notify()
}

// end closes the attachment; err is nil after a clean detach. The outcome of unconfirmed acknowledgements remains
// unknown.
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
	close(i.ended)
	i.notify()
}

// detach flushes pending acknowledgements, and waits for the node to close the attachment.
func (i *inbox) detach(ctx context.Context) {
	i.all.mu.Lock()
	i.isDetaching = true
	i.all.markDue(i)
	i.all.mu.Unlock()
	select {
	case <-i.ended:
	case <-ctx.Done():
	}
	i.all.mu.Lock()
	defer i.all.mu.Unlock()
	i.end(nil)
}
