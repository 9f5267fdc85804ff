package main

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

// The realistic load. Users have two devices, which send delivery receipts and make the chat SDK's other calls. A
// fifth of the messages go to groups of 10, in bursts. Direct conversations alternate between their two users.
const (
	// So many members of a group write at the same time.
	burstSize = 4
	// Every third member reads each message of a burst. The others read once, after the last.
	attentiveEvery = 3
	// Each user sends one message in this time. The load runs much faster, so its timers follow a simulated clock.
	messageInterval = 2 * time.Minute
	// The devices check their timers at this interval of that clock.
	timerResolution = 5 * time.Second
)

// Timed is a device with timers on the simulated clock.
type timed interface {
	// Settle is called once, before the load.
	settle(context.Context) error
	// Advance returns the call that is due, if any.
	advance(now time.Duration) func(context.Context) error
}

// SimulatedClock advances with the messages.
type simulatedClock struct {
	turns, ticks atomic.Int64
}

// Burst collects the deliveries of messages that were sent together, until their recipients read them.
type burst struct {
	senders []*user
	mutex   sync.Mutex
	unread  map[*user][]unread
}

type unread struct {
	delivery
	message *message
}

// Take adds a delivery, and returns those that its recipient reads now.
func (b *burst) take(reader *user, each unread) []unread {
	if b == nil || (reader.index+b.senders[0].index)%attentiveEvery == 0 {
		return []unread{each}
	}
	b.mutex.Lock()
	defer b.mutex.Unlock()
	b.unread[reader] = append(b.unread[reader], each)
	expected := len(b.senders)
	if slices.Contains(b.senders, reader) {
		expected--
	}
	if len(b.unread[reader]) < expected {
		return nil
	}
	return b.unread[reader]
}

// ExchangeRealistic takes the turn of one message. The first turn of a burst sends all of its messages.
func (w *workload) exchangeRealistic(ctx context.Context, due time.Time, idle chan [2]*user) {
	var running sync.WaitGroup
	defer running.Wait()
	turn := w.clock.turns.Add(1) - 1
	w.runTimers(ctx, time.Duration(turn)*messageInterval/time.Duration(w.active), &running)
	switch position := turn % (groupEvery * burstSize); {
	case position == 0:
		t := <-w.teams
		w.exchangeBurst(ctx, due, t)
		w.teams <- t
	case position >= burstSize:
		pair := <-idle
		w.exchange(ctx, due, pair[0], "", pair[1])
		idle <- [2]*user{pair[1], pair[0]}
	}
}

func (w *workload) exchangeBurst(ctx context.Context, due time.Time, t *team) {
	b := &burst{unread: map[*user][]unread{}}
	for range burstSize {
		b.senders = append(b.senders, t.members[t.sent%teamSize])
		t.sent++
	}
	var running sync.WaitGroup
	for _, sender := range b.senders {
		others := slices.DeleteFunc(slices.Clone(t.members), func(u *user) bool { return u == sender })
		running.Go(func() {
			w.complete(&message{ctx: ctx, due: due, sender: sender, group: t.id, recipients: others, burst: b})
		})
	}
	running.Wait()
}

// RunTimers advances the next devices in rotation, and starts their calls.
func (w *workload) runTimers(ctx context.Context, now time.Duration, running *sync.WaitGroup) {
	for range messageInterval / timerResolution {
		for _, u := range w.users[int(w.clock.ticks.Add(1))%w.active].devices() {
			if d, ok := u.device.(timed); ok {
				if call := d.advance(now); call != nil {
					running.Go(func() { _ = u.retry(ctx, func() error { return call(ctx) }) })
				}
			}
		}
	}
}
