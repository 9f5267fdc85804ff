package kvraft

import (
	"context"
	"iter"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/types/known/durationpb"

	kvraftv1 "kvraft.dev/go/kvraft/v1"
)

const (
	sessionTTL    = 10 * time.Second
	detachTimeout = 5 * time.Second
)

// Device selects the queue to receive from.
type Device struct {
	UserID, DeviceID string
	// Epoch identifies an existing session, such as one held by a gateway. If 0, Receive opens and closes its
	// own session.
	Epoch uint64
	// Window is the maximum number of unacknowledged messages, from 1 to 256. The default is 100.
	Window uint32
	// FailOnDisconnect counts the end of the receiver as a failed delivery of the oldest unanswered message, so
	// that a message on which a worker keeps crashing becomes a dead letter.
	FailOnDisconnect bool
}

// Message is a delivered message. It stays queued until it is acknowledged.
type Message struct {
	*kvraftv1.Delivery

	inbox     *inbox
	state     messageState
	needsSend bool // whether the state has yet to be sent to the node
	nack      *kvraftv1.Nack
	done      chan struct{} // closed when the acknowledgement is confirmed or err is set
	err       error
}

type messageState int

const (
	unsettled messageState = iota
	acknowledged
	nacked
)

// Ack acknowledges the message and waits for confirmation. After an error with MaybeApplied, the message may
// be redelivered.
func (m *Message) Ack(ctx context.Context) error {
	m.AckSoon()
	select {
	case <-m.done:
		return m.err
	case <-ctx.Done():
		return contextError(ctx, nil, true)
	}
}

// AckSoon acknowledges the message without waiting. Pending acknowledgements are flushed when Receive ends.
func (m *Message) AckSoon() { m.inbox.settle(m, acknowledged, nil) }

// Nack requests redelivery after delay (at most 1 hour). On its 20th failure the message becomes a dead
// letter with the given reason (at most 256 bytes).
func (m *Message) Nack(delay time.Duration, reason string) {
	nack := &kvraftv1.Nack{Seq: m.Seq, Delay: durationpb.New(delay), Reason: reason}
	nack.AlwaysCount = true // for feature level 8
	m.inbox.settle(m, nacked, nack)
}

// Receive yields a device's messages in order, without duplicates across failover. Unacknowledged messages
// are redelivered by the next Receive.
//
// It ends with an error when the context is done, the session ends (for example with SessionSuperseded), or
// no leader is found within Config.Timeout.
func (c *Client) Receive(ctx context.Context, device Device) iter.Seq2[*Message, error] {
	return func(yield func(*Message, error) bool) {
		lease := (*Lease)(nil)
		if device.Epoch == 0 {
			opened, epoch, err := c.openSession(ctx, device)
			if err != nil {
				yield(nil, err)
				return
			}
			lease, device.Epoch = opened, epoch
		}
		inbox := c.inboxes.add(device)
		defer func() {
			// Flush acknowledgements and close the session, even if the context is done.
			ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), detachTimeout)
			defer cancel()
			inbox.detach(ctx)
			if lease != nil {
				_ = lease.Release(ctx)
			}
		}()
		for {
			message, err := inbox.next(ctx, lease)
			if !yield(message, err) || err != nil {
				return
			}
		}
	}
}

// openSession opens a session that is bound to a new lease.
func (c *Client) openSession(ctx context.Context, device Device) (*Lease, uint64, error) {
	lease, err := c.Hold(ctx, sessionTTL)
	if err != nil {
		return nil, 0, err
	}
	opened, err := c.Sessions.OpenSession(ctx, &kvraftv1.OpenSessionRequest{
		UserId: device.UserID, DeviceId: device.DeviceID, LeaseId: lease.ID,
	})
	if err != nil {
		_ = lease.Release(context.WithoutCancel(ctx))
		return nil, 0, err
	}
	return lease, opened.Session.Epoch, nil
}

// next waits for a message. It returns an error once no more can arrive.
func (i *inbox) next(ctx context.Context, lease *Lease) (*Message, error) {
	var lost <-chan struct{}
	if lease != nil {
		lost = lease.Done()
	}
	for {
		if lease != nil && lease.Err() != nil {
			return nil, newError(SessionExpired, codes.Aborted, "the session's lease was lost")
		}
		if message, err := i.poll(); message != nil || err != nil {
			return message, err
		}
		select {
		case <-i.ready:
		case <-lost:
		case <-ctx.Done():
			return nil, contextError(ctx, nil, false)
		}
	}
}
