package main

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"time"
)

// Device is one user's client of a system. Its methods return a *transient if they may be retried. Any other error
// ends the program.
type device interface {
	// Receive connects, calls user.connected, and then passes each delivery to user.deliver and acknowledges it.
	// It returns when the connection ends.
	receive() error
	// Send returns when the system has accepted the message.
	send(context.Context, *message) error
	// MarkRead makes the system deliver a read receipt to the sender of a delivery.
	markRead(context.Context, delivery) error
	// Join is called for each member of a new group. The first member is its owner.
	join(ctx context.Context, group string, members []*user) error
}

// Delivery is a message or a read receipt as a device receives it.
type delivery struct {
	// The sequence number increases within a queue. The name is empty if a device has only one queue.
	queue string
	seq   uint64
	// Author of the message, or reader for a receipt.
	sender string
	group  string
	// Position of the message in its conversation, or the position through which the reader has read.
	position  uint64
	payload   []byte
	isReceipt bool
	// For markRead: the unread messages before it, which the same marker covers.
	earlier []unread
}

// Publication returns a delivery from a system without read markers. A message starts with its number, which serves
// as its position. A receipt is only that number.
func publication(queue string, seq uint64, sender string, data []byte) delivery {
	return delivery{
		queue: queue, seq: seq, sender: sender, position: numberOf(data), payload: data, isReceipt: len(data) == 8,
	}
}

// ReceiptFor returns the data to publish as the read receipt for a publication.
func receiptFor(d delivery) []byte {
	return binary.BigEndian.AppendUint64(nil, d.position)
}

// Transient is a failure that a client retries.
type transient struct {
	reason     string
	retryAfter time.Duration
}

func (t *transient) Error() string { return t.reason }

var errConnectionLost = &transient{reason: "CONNECTION_LOST"}

// Delay returns the server's retry delay plus an exponential backoff with jitter.
func (t *transient) delay(attempt int) time.Duration {
	jittered := time.Second/4 + rand.N(time.Second/2)
	return t.retryAfter + jittered<<min(attempt, 4)
}

type user struct {
	index     int
	id, token string
	cell      string
	workload  *workload
	device    device
	// The user's second device, if any. It only receives.
	tablet   *user
	isTablet bool

	mutex sync.Mutex
	// Closed while the device is connected.
	online chan struct{}
}

func (u *user) addTablet(token string, newDevice func(*user) device) {
	u.tablet = &user{index: u.index, id: u.id, token: token, workload: u.workload, online: make(chan struct{}), isTablet: true}
	u.tablet.device = newDevice(u.tablet)
}

func (u *user) devices() []*user {
	if u.tablet == nil {
		return []*user{u}
	}
	return []*user{u, u.tablet}
}

// Contacts returns the users whose presence this one watches: its partners in the first conversations.
func (u *user) contacts() []string {
	all := u.workload.users
	return []string{all[(u.index+len(all)-1)%len(all)].id, all[(u.index+1)%len(all)].id}
}

func (u *user) stayConnected() {
	for attempt := 0; ; attempt++ {
		failure := u.asTransient(u.device.receive())
		u.mutex.Lock()
		select {
		case <-u.online:
			u.online, attempt = make(chan struct{}), 0
			u.workload.meter.disconnected()
		default:
		}
		u.mutex.Unlock()
		u.workload.meter.failed(failure)
		time.Sleep(failure.delay(attempt))
	}
}

func (u *user) connected() {
	u.mutex.Lock()
	defer u.mutex.Unlock()
	select {
	case <-u.online:
	default:
		u.workload.meter.connected()
		close(u.online)
	}
}

func (u *user) awaitOnline(ctx context.Context) error {
	u.mutex.Lock()
	online := u.online
	u.mutex.Unlock()
	select {
	case <-online:
		return ctx.Err()
	case <-ctx.Done():
		return ctx.Err()
	}
}

// Deliver does not block.
func (u *user) deliver(d delivery) {
	if u.isTablet {
		if u.workload.isRealistic && !d.isReceipt {
			u.workload.ledger.copied(u.id, d)
		}
		return
	}
	m := u.workload.ledger.arrived(u.id, d)
	if m == nil {
		return
	}
	u.workload.meter.delivered(time.Since(m.due))
	if m.isPost {
		return
	}
	read := m.burst.take(u, unread{d, m})
	if read == nil {
		return
	}
	d.earlier = read[:len(read)-1]
	go func() {
		if u.retry(m.ctx, func() error { return u.device.markRead(m.ctx, d) }) == nil {
			for _, each := range read {
				u.workload.ledger.markedRead(each.message, u.id)
			}
		}
	}()
}

// Retry repeats a call while the device is connected, until it succeeds or the context ends.
func (u *user) retry(ctx context.Context, call func() error) error {
	for attempt := 0; ; attempt++ {
		if err := u.awaitOnline(ctx); err != nil {
			return err
		}
		err := call()
		if err == nil || ctx.Err() != nil {
			return ctx.Err()
		}
		failure := u.asTransient(err)
		u.workload.meter.failed(failure)
		time.Sleep(failure.delay(attempt))
	}
}

func (u *user) asTransient(err error) *transient {
	failure, ok := errors.AsType[*transient](err)
	if !ok {
		fatal(fmt.Errorf("%s: %w", u.id, err))
	}
	return failure
}
