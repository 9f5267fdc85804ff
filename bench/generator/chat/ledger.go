package main

import (
	"bytes"
	"context"
	"encoding/binary"
	"sync"
	"time"
)

// Message is one direct or group message. It is complete when its send and each recipient's markRead have returned
// and the sender has every read receipt. Under the realistic load, their second devices must also have it.
type message struct {
	ctx    context.Context
	number uint64
	sender *user
	// Empty for a direct message, which has one recipient.
	group      string
	recipients []*user
	// Starts with the number.
	payload []byte
	// Latencies are measured from this time.
	due   time.Time
	burst *burst
	// In a burst, it is closed when only the steps remain that wait for a later message.
	settled chan struct{}

	// The ledger owns the remaining fields.
	isAccepted               bool
	stepsLeft, deferredSteps int
	complete                 chan struct{}
}

func numberOf(payload []byte) uint64 {
	if len(payload) < 8 {
		return 0
	}
	return binary.BigEndian.Uint64(payload)
}

// Verdict counts messages and read receipts since the program started.
type verdict struct {
	// Accepted by the system, but not delivered.
	Lost int `json:"lost"`
	// Delivered again, or to another user, with a new sequence number.
	Duplicated int `json:"duplicated"`
	// First delivered after a higher sequence number.
	Reordered int `json:"reordered"`
	// Delivered with another payload.
	Unexpected int `json:"unexpected"`
	// Delivered again with an old sequence number, by which clients discard it. This is no violation.
	Redelivered int `json:"redelivered"`
	// Messages that were incomplete when the generator stopped waiting.
	Unfinished int `json:"unfinished"`
}

// Ledger verifies that each message and each read receipt arrives exactly once and in queue order. At most one
// message may be in flight from one user to another.
type ledger struct {
	mutex   sync.Mutex
	verdict verdict
	// The highest sequence number by user and queue.
	cursors map[[2]string]uint64
	// By sender and recipient, until the read receipt arrives.
	inFlight map[[2]string]*progress
	// The messages that second devices have yet to receive.
	copies map[tabletCopy]*message
}

type tabletCopy struct {
	userID string
	number uint64
}

func (m *message) copies() (all []tabletCopy) {
	if m.sender.workload.isRealistic {
		for _, u := range append([]*user{m.sender}, m.recipients...) {
			all = append(all, tabletCopy{u.id, m.number})
		}
	}
	return all
}

type progress struct {
	message                   *message
	position                  uint64
	isDelivered, isMarkedRead bool
}

func newLedger() *ledger {
	return &ledger{
		cursors: map[[2]string]uint64{}, inFlight: map[[2]string]*progress{},
		copies: map[tabletCopy]*message{},
	}
}

func (l *ledger) expect(m *message) {
	l.mutex.Lock()
	defer l.mutex.Unlock()
	m.stepsLeft, m.complete = 1+3*len(m.recipients), make(chan struct{})
	for _, recipient := range m.recipients {
		l.inFlight[[2]string{m.sender.id, recipient.id}] = &progress{message: m}
		if m.burst.defers(recipient, m) {
			m.deferredSteps += 2
		}
	}
	for _, each := range m.copies() {
		l.copies[each] = m
		m.stepsLeft++
	}
}

// Copied records the delivery of a message to a second device.
func (l *ledger) copied(userID string, d delivery) {
	l.mutex.Lock()
	defer l.mutex.Unlock()
	queue, key := [2]string{userID, "tablet " + d.queue}, tabletCopy{userID, numberOf(d.payload)}
	switch m := l.copies[key]; {
	case m != nil:
		delete(l.copies, key)
		m.step()
	case d.seq <= l.cursors[queue]:
		l.verdict.Redelivered++
	default:
		l.verdict.Duplicated++
	}
	l.cursors[queue] = max(l.cursors[queue], d.seq)
}

func (l *ledger) accepted(m *message) {
	l.mutex.Lock()
	defer l.mutex.Unlock()
	m.isAccepted = true
	m.step()
}

func (l *ledger) markedRead(m *message, reader string) {
	l.mutex.Lock()
	defer l.mutex.Unlock()
	if p := l.inFlight[[2]string{m.sender.id, reader}]; p != nil {
		p.isMarkedRead = true
	}
	m.step()
}

func (m *message) step() {
	if m.stepsLeft--; m.burst != nil && m.stepsLeft == m.deferredSteps {
		close(m.settled)
	}
	if m.stepsLeft == 0 {
		close(m.complete)
	}
}

// Arrived records a delivery to a user. It returns the message if the user has to mark it as read.
func (l *ledger) arrived(userID string, d delivery) *message {
	l.mutex.Lock()
	defer l.mutex.Unlock()
	queue, pair := [2]string{userID, d.queue}, [2]string{d.sender, userID}
	if d.isReceipt {
		pair = [2]string{userID, d.sender}
	}
	isOld := d.seq != 0 && d.seq <= l.cursors[queue]
	l.cursors[queue] = max(l.cursors[queue], d.seq)
	p := l.inFlight[pair]
	if p == nil || !p.awaits(d) {
		if isOld {
			l.verdict.Redelivered++
		} else {
			l.verdict.Duplicated++
		}
		return nil
	}
	if isOld {
		l.verdict.Reordered++
	}
	if d.isReceipt {
		delete(l.inFlight, pair)
		p.message.step()
		return nil
	}
	if !bytes.Equal(d.payload, p.message.payload) {
		l.verdict.Unexpected++
	}
	p.isDelivered, p.position = true, d.position
	p.message.step()
	return p.message
}

func (p *progress) awaits(d delivery) bool {
	if d.isReceipt {
		return p.isDelivered && d.position >= p.position
	}
	return !p.isDelivered && numberOf(d.payload) == p.message.number
}

// Abandon records that the generator no longer waits for a message.
func (l *ledger) abandon(m *message) {
	l.mutex.Lock()
	defer l.mutex.Unlock()
	l.verdict.Unfinished++
	for _, p := range l.remove(m) {
		if m.isAccepted && !p.isDelivered || p.isMarkedRead {
			l.verdict.Lost++
		}
	}
}

func (l *ledger) remove(m *message) (removed []*progress) {
	for _, each := range m.copies() {
		if l.copies[each] != nil {
			removed = append(removed, &progress{message: m})
			delete(l.copies, each)
		}
	}
	for _, recipient := range m.recipients {
		pair := [2]string{m.sender.id, recipient.id}
		if p := l.inFlight[pair]; p != nil {
			removed = append(removed, p)
			delete(l.inFlight, pair)
		}
	}
	return removed
}

func (l *ledger) counts() verdict {
	l.mutex.Lock()
	defer l.mutex.Unlock()
	return l.verdict
}
