package main

import (
	"context"
	"crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"
	mathrand "math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

// Time without progress after which the generator stops waiting.
const defaultPatience = 60 * time.Second

// Users who connect or join a group at the same time.
var setupConcurrency = 64

// Load describes direct messages among the connected users.
type load struct {
	// The constant number of messages in flight.
	InFlight int `json:"in_flight"`
	// If set, each user writes to so many others, and the conversations take turns in random order.
	Peers int `json:"peers"`
	// Whether some messages go to groups and to new conversations (`mixed.go`).
	IsMixed bool `json:"is_mixed"`
	// Whether the recipient of each direct message replies as soon as it is complete.
	HasReplies bool `json:"has_replies"`
	// The number of messages of a "run", without replies.
	Count int64 `json:"count"`
}

type workload struct {
	users []*user
	// The first so many users have connected.
	active   int
	payload  []byte
	patience time.Duration
	ledger   *ledger
	meter    meter
	numbers  atomic.Uint64

	// The newest group.
	group     string
	members   []*user
	isChannel bool

	mixed
	isRealistic bool
	clock       simulatedClock

	// Ends the running load.
	stop func()
}

func newWorkload(payloadBytes int) *workload {
	w := &workload{payload: make([]byte, payloadBytes), patience: defaultPatience, ledger: newLedger(), stop: func() {}}
	_, _ = rand.Read(w.payload)
	w.meter.reset()
	return w
}

func (w *workload) addUser(id, token string, newDevice func(*user) device) *user {
	u := &user{index: len(w.users), id: id, token: token, workload: w, online: make(chan struct{})}
	u.device = newDevice(u)
	w.users = append(w.users, u)
	return u
}

func (w *workload) report() report {
	r := w.meter.report()
	r.Verdict, r.Findings = w.ledger.results()
	return r
}

func (w *workload) connect(count int) error {
	if count < w.active || count > len(w.users) {
		return fmt.Errorf("the number of users must be between %d and %d", w.active, len(w.users))
	}
	joining := w.users[w.active:count]
	w.active = count
	return w.prepare(joining, func(ctx context.Context, u *user) error {
		go u.stayConnected()
		if err := u.awaitOnline(ctx); err != nil || u.tablet == nil {
			return err
		}
		go u.tablet.stayConnected()
		return u.tablet.awaitOnline(ctx)
	})
}

// Prepare runs a step for each user, and fails if one of them exceeds the patience.
func (w *workload) prepare(users []*user, step func(context.Context, *user) error) error {
	var running sync.WaitGroup
	var finished atomic.Int64
	var hasFailed atomic.Bool
	slots := make(chan struct{}, setupConcurrency)
	for _, u := range users {
		if slots <- struct{}{}; hasFailed.Load() {
			break
		}
		running.Go(func() {
			ctx, cancel := context.WithTimeout(context.Background(), w.patience)
			defer cancel()
			if step(ctx, u) == nil {
				finished.Add(1)
			} else {
				hasFailed.Store(true)
			}
			<-slots
		})
	}
	running.Wait()
	if hasFailed.Load() {
		return fmt.Errorf("timed out after %d of %d users; failures: %v", finished.Load(), len(users), w.report().Failures)
	}
	return nil
}

// Exchange sends a message and waits until it is complete or the context ends.
func (w *workload) exchange(ctx context.Context, due time.Time, sender *user, group string, recipients ...*user) {
	w.complete(&message{ctx: ctx, due: due, sender: sender, group: group, recipients: recipients, isPost: group != "" && w.isChannel})
}

func (w *workload) complete(m *message) {
	ctx, due, sender, recipients := m.ctx, m.due, m.sender, m.recipients
	m.number, m.payload = w.numbers.Add(1), slices.Clone(w.payload)
	binary.BigEndian.PutUint64(m.payload, m.number)
	w.ledger.expect(m)
	if sender.retry(ctx, func() error { return sender.device.send(ctx, m) }) == nil {
		w.ledger.accepted(m)
	}
	select {
	case <-m.complete:
		w.meter.completed(time.Since(due))
		if slices.ContainsFunc(recipients, func(u *user) bool { return u.cell != sender.cell }) {
			w.meter.crossed()
		}
	case <-ctx.Done():
		w.ledger.abandon(m)
	}
}

// Conversations returns at least count pairs of a sender and a recipient, and one for each user. Each user writes to
// the next user, then to the one after that, and so on. No two pairs have the same users.
func (w *workload) conversations(count int, isShuffled bool) (chan [2]*user, error) {
	n := w.active
	if n < 3 || count < 1 || count > n*((n-1)/2) {
		return nil, fmt.Errorf("%d users cannot have %d conversations", n, count)
	}
	idle := make(chan [2]*user, max(count, n))
	order := mathrand.New(mathrand.NewPCG(1, 1)).Perm(cap(idle))
	if !isShuffled {
		slices.Sort(order)
	}
	for _, i := range order {
		idle <- [2]*user{w.users[i%n], w.users[(i+1+i/n)%n]}
	}
	return idle, nil
}

// Chatter ends the running load, and returns the function that exchanges one message of the next. A direct conversation
// has one message in flight at a time, so that a system cannot save work by merging read markers or receipts.
func (w *workload) chatter(ctx context.Context, l load) (func(due time.Time), error) {
	if *system == keysSystem {
		return func(due time.Time) { w.writeKey(ctx, due) }, nil
	}
	if (l.IsMixed || w.isRealistic) && (w.teams == nil || l.InFlight > w.active || l.Peers > 0) {
		return nil, errors.New("this load needs teams, and at most one conversation per user")
	}
	idle, err := w.conversations(max(l.InFlight, l.Peers*w.active), l.Peers > 0)
	if err != nil {
		return nil, err
	}
	w.stop()
	if w.isRealistic {
		pairs := rotationOf(idle)
		return func(due time.Time) { w.exchangeRealistic(ctx, due, pairs) }, nil
	}
	return func(due time.Time) {
		if l.IsMixed && w.exchangeMixed(ctx, due) {
			return
		}
		pair := <-idle
		w.exchange(ctx, due, pair[0], "", pair[1])
		if l.HasReplies {
			w.exchange(ctx, time.Now(), pair[1], "", pair[0])
		}
		idle <- pair
	}, nil
}

// Run exchanges l.Count messages.
func (w *workload) run(l load) error {
	ctx, abandon := context.WithCancel(context.Background())
	defer abandon()
	chat, err := w.chatter(ctx, l)
	if err != nil {
		return err
	}
	var running sync.WaitGroup
	var started atomic.Int64
	for range l.InFlight {
		running.Go(func() {
			for started.Add(1) <= l.Count {
				chat(time.Now())
			}
		})
	}
	w.drain(&running, abandon)
	return nil
}

// Start runs a load until w.stop is called.
func (w *workload) start(l load) error {
	ctx, abandon := context.WithCancel(context.Background())
	chat, err := w.chatter(ctx, l)
	if err != nil {
		abandon()
		return err
	}
	var running sync.WaitGroup
	var isStopped atomic.Bool
	for range l.InFlight {
		running.Go(func() {
			for !isStopped.Load() {
				chat(time.Now())
			}
		})
	}
	w.stop = func() {
		isStopped.Store(true)
		w.drain(&running, abandon)
	}
	return nil
}

// Drain waits for the running messages, and abandons them if none is delivered or completed within the patience.
func (w *workload) drain(running *sync.WaitGroup, abandon context.CancelFunc) {
	defer abandon()
	done := make(chan struct{})
	go func() { running.Wait(); close(done) }()
	for before := -1; ; {
		if now := w.meter.progress(); now == before {
			abandon()
		} else {
			before = now
		}
		select {
		case <-done:
			return
		case <-time.After(w.patience):
		}
	}
}

func (w *workload) createGroup(size int) error {
	if size < 2 || size > w.active {
		return fmt.Errorf("the number of members must be between 2 and %d", w.active)
	}
	w.group, w.members = "group-"+rand.Text()[:8], w.users[:size]
	return w.prepare(w.members, func(ctx context.Context, u *user) error {
		return u.retry(ctx, func() error { return u.device.join(ctx, w.group, w.members) })
	})
}

func (w *workload) broadcast() error {
	if w.group == "" {
		return errors.New("there is no group")
	}
	w.stop()
	ctx, abandon := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() { w.exchange(ctx, time.Now(), w.members[0], w.group, w.members[1:]...) })
	w.drain(&running, abandon)
	return nil
}
