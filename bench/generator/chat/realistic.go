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
	// So many members of a group write one after the other.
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

// Burst collects the deliveries of consecutive group messages, until their recipients read them.
type burst struct {
	senders []*user
	mutex   sync.Mutex
	unread  map[*user][]unread
}

type unread struct {
	delivery
	message *message
}

// Defers returns whether a recipient reads a message only together with a later one.
func (b *burst) defers(reader *user, m *message) bool {
	if b == nil || (reader.index+b.senders[0].index)%attentiveEvery == 0 {
		return false
	}
	later := b.senders[slices.Index(b.senders, m.sender)+1:]
	return slices.ContainsFunc(later, func(u *user) bool { return u != reader })
}

// Take adds a delivery, and returns those that its recipient reads now.
func (b *burst) take(reader *user, each unread) []unread {
	if b == nil {
		return []unread{each}
	}
	b.mutex.Lock()
	defer b.mutex.Unlock()
	all := append(b.unread[reader], each)
	if b.defers(reader, each.message) {
		b.unread[reader] = all
		return nil
	}
	return all
}

// Rotation lends its items in a fixed order. A queue would favor those that are returned soonest, so a slow cell
// would get less than its share of the load.
type rotation[T any] []chan T

// RotationOf takes the items of a queue.
func rotationOf[T any](queue chan T) (r rotation[T]) {
	for range len(queue) {
		slot := make(chan T, 1)
		slot <- <-queue
		r = append(r, slot)
	}
	return r
}

func (r rotation[T]) lend(turn int64, use func(T) T) {
	slot := r[turn%int64(len(r))]
	slot <- use(<-slot)
}

// ExchangeRealistic takes the turn of one message. The first turn of a burst sends all of its messages.
func (w *workload) exchangeRealistic(ctx context.Context, due time.Time, pairs rotation[[2]*user]) {
	var running sync.WaitGroup
	defer running.Wait()
	turn := w.clock.turns.Add(1) - 1
	w.runTimers(ctx, time.Duration(turn)*messageInterval/time.Duration(w.active), &running)
	switch cycle, position := turn/(groupEvery*burstSize), turn%(groupEvery*burstSize); {
	case position == 0:
		w.bursts.lend(cycle, func(t *team) *team {
			w.exchangeBurst(ctx, due, t)
			return t
		})
	case position >= burstSize:
		pairs.lend(turn-(cycle+1)*burstSize, func(pair [2]*user) [2]*user {
			w.exchange(ctx, due, pair[0], "", pair[1])
			return [2]*user{pair[1], pair[0]}
		})
	}
}

// ExchangeBurst lets each member write when the previous message has reached all devices, and the receipts of those who
// read it at once have arrived. Simultaneous messages would share their frames and acknowledgements.
func (w *workload) exchangeBurst(ctx context.Context, due time.Time, t *team) {
	b := &burst{unread: map[*user][]unread{}}
	for range burstSize {
		b.senders = append(b.senders, t.members[t.sent%teamSize])
		t.sent++
	}
	var running sync.WaitGroup
	defer running.Wait()
	for _, sender := range b.senders {
		others := slices.DeleteFunc(slices.Clone(t.members), func(u *user) bool { return u == sender })
		m := &message{
			ctx: ctx, due: due, sender: sender, group: t.id, recipients: others, burst: b, settled: make(chan struct{}),
		}
		running.Go(func() { w.complete(m) })
		select {
		case <-m.settled:
			due = time.Now()
		case <-ctx.Done():
			return
		}
	}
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
