package main

import (
	"bytes"
	"context"
	"encoding/binary"
	"fmt"
	"sync"
	"time"
)

const findingsMax = 1_000

// Message is one direct or group message. It is complete when its send and each recipient's markRead have returned
// and the sender has every read receipt. Under the realistic load, their second devices must also have it.
type message struct {
	ctx    context.Context
	number uint64
	sender *user
	// Empty for a direct message, which has one recipient.
	group      string
	recipients []*user
	// A channel's post has no read markers or receipts.
	isPost bool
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

func (m *message) String() string {
	return fmt.Sprintf("message %d from %s (group %q, due at %s)", m.number, m.sender.id, m.group, timeOf(m.due))
}

func (d delivery) String() string {
	kind := fmt.Sprint("message ", numberOf(d.payload))
	if d.isReceipt {
		kind = "read receipt"
	}
	return fmt.Sprintf("%s from %s (group %q, seq %d, position %d)", kind, d.sender, d.group, d.seq, d.position)
}

func timeOf(t time.Time) string { return t.UTC().Format("15:04:05.000Z") }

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
	// Read receipts that were read as markers, after the system had reported a gap. This is no violation.
	Recovered int `json:"recovered"`
	// Messages that were incomplete when the generator stopped waiting.
	Unfinished int `json:"unfinished"`
}

// Ledger verifies that each message and each read receipt arrives exactly once and in queue order. At most one
// message may be in flight from one user to another.
type ledger struct {
	mutex    sync.Mutex
	verdict  verdict
	findings []string
	// The highest sequence number by user and queue.
	cursors map[[2]string]uint64
	// By sender and recipient, until the read receipt arrives.
	inFlight map[[2]string]*progress
	// The messages that second devices have yet to receive.
	copies map[tabletCopy]*message
	// The position of the last recovered receipt, by sender, reader and group. Its event may still arrive.
	recovered map[[3]string]uint64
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
		copies: map[tabletCopy]*message{}, recovered: map[[3]string]uint64{},
	}
}

func (l *ledger) expect(m *message) {
	l.mutex.Lock()
	defer l.mutex.Unlock()
	m.stepsLeft, m.complete = 1+3*len(m.recipients), make(chan struct{})
	if m.isPost {
		m.stepsLeft = 1 + len(m.recipients)
	}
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
		l.violation(&l.verdict.Duplicated, "duplicated: %v at the second device of %s", d, userID)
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
		through, hasRecovered := l.recovered[[3]string{userID, d.sender, d.group}]
		if isOld || d.isReceipt && hasRecovered && d.position <= through {
			l.verdict.Redelivered++
		} else {
			l.violation(&l.verdict.Duplicated, "duplicated: %v at %s", d, userID)
		}
		return nil
	}
	if isOld {
		l.violation(&l.verdict.Reordered, "reordered: %v at %s", d, userID)
	}
	if d.isReceipt {
		delete(l.inFlight, pair)
		p.message.step()
		return nil
	}
	if !bytes.Equal(d.payload, p.message.payload) {
		l.violation(&l.verdict.Unexpected, "unexpected payload: %v at %s", d, userID)
	}
	p.isDelivered, p.position = true, d.position
	if p.message.isPost {
		delete(l.inFlight, pair)
	}
	p.message.step()
	return p.message
}

func (p *progress) awaits(d delivery) bool {
	if d.isReceipt {
		return p.isDelivered && d.position >= p.position
	}
	return !p.isDelivered && numberOf(d.payload) == p.message.number
}

// AwaitingReceipts returns a user's delivered messages that lack a read receipt.
func (l *ledger) awaitingReceipts(userID string) map[*message]bool {
	l.mutex.Lock()
	defer l.mutex.Unlock()
	messages := map[*message]bool{}
	for pair, p := range l.inFlight {
		if pair[0] == userID && p.isDelivered {
			messages[p.message] = true
		}
	}
	return messages
}

// FoundMarker records a read marker of a message's conversation, which stands for a receipt.
func (l *ledger) foundMarker(m *message, reader string, position uint64) {
	l.mutex.Lock()
	defer l.mutex.Unlock()
	pair := [2]string{m.sender.id, reader}
	if p := l.inFlight[pair]; p != nil && p.message == m && p.awaits(delivery{isReceipt: true, position: position}) {
		l.verdict.Recovered++
		l.recovered[[3]string{m.sender.id, reader, m.group}] = position
		delete(l.inFlight, pair)
		m.step()
	}
}

// Abandon records that the generator no longer waits for a message.
func (l *ledger) abandon(m *message) {
	l.mutex.Lock()
	defer l.mutex.Unlock()
	l.violation(&l.verdict.Unfinished, "unfinished: %v, accepted: %t", m, m.isAccepted)
	for _, each := range m.copies() {
		if l.copies[each] != nil && m.isAccepted {
			l.violation(&l.verdict.Lost, "lost: %v to the second device of %s", m, each.userID)
		}
		delete(l.copies, each)
	}
	for _, recipient := range m.recipients {
		pair := [2]string{m.sender.id, recipient.id}
		if p := l.inFlight[pair]; p != nil && p.isMarkedRead {
			l.violation(&l.verdict.Lost, "lost: read receipt of %s for %v at position %d", recipient.id, m, p.position)
		} else if p != nil && m.isAccepted && !p.isDelivered {
			l.violation(&l.verdict.Lost, "lost: %v to %s", m, recipient.id)
		}
		delete(l.inFlight, pair)
	}
}

// Violation raises a count of the verdict, and describes the case. The caller holds the mutex.
func (l *ledger) violation(count *int, format string, values ...any) {
	*count++
	if len(l.findings) < findingsMax {
		l.findings = append(l.findings, timeOf(time.Now())+" "+fmt.Sprintf(format, values...))
	}
}

func (l *ledger) results() (verdict, []string) {
	l.mutex.Lock()
	defer l.mutex.Unlock()
	return l.verdict, l.findings
}
