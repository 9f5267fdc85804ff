package main

import (
	"context"
	"fmt"
	"slices"
	"sync/atomic"
	"time"
)

// Of every 20 messages of a mixed load, 4 go to a group of 10 and one begins a conversation.
const (
	teamSize   = 10
	groupEvery = 5
	firstEvery = 20
)

// Mixed is the state of a mixed load. With n teams, users i and j are in the same one if n divides their distance.
// Ongoing conversations have the distance 1 and new ones 2 to n-1, so no two users have two conversations.
type mixed struct {
	// Those without a message in flight.
	teams            chan *team
	messages, firsts atomic.Int64
	// The teams of a realistic load.
	bursts rotation[*team]
}

type team struct {
	id      string
	members []*user
	sent    int
}

func (w *workload) createTeams() error {
	count := w.active / teamSize
	if count < 3 || w.active%teamSize != 0 {
		return fmt.Errorf("the number of users must be a multiple of %d, and at least %d", teamSize, 3*teamSize)
	}
	teams := make([]*team, count)
	w.teams = make(chan *team, count)
	for i := range teams {
		teams[i] = &team{id: "team-" + w.users[i].id}
		for j := i; j < w.active; j += count {
			teams[i].members = append(teams[i].members, w.users[j])
		}
		w.teams <- teams[i]
	}
	err := w.onEachDevice(func(ctx context.Context, u *user) error {
		own := teams[u.index%count]
		return u.device.join(ctx, own.id, own.members)
	})
	if err != nil || !w.isRealistic {
		return err
	}
	w.bursts = rotationOf(w.teams)
	return w.onEachDevice(func(ctx context.Context, u *user) error {
		if d, ok := u.device.(timed); ok {
			return d.settle(ctx)
		}
		return nil
	})
}

func (w *workload) onEachDevice(call func(context.Context, *user) error) error {
	return w.prepare(w.users[:w.active], func(ctx context.Context, owner *user) error {
		for _, u := range owner.devices() {
			if err := u.retry(ctx, func() error { return call(ctx, u) }); err != nil {
				return err
			}
		}
		return nil
	})
}

// ExchangeMixed exchanges the next message, unless it belongs to an ongoing direct conversation.
func (w *workload) exchangeMixed(ctx context.Context, due time.Time) bool {
	switch number := w.messages.Add(1); {
	case number%groupEvery == 0:
		t := <-w.teams
		at := t.sent % teamSize
		t.sent++
		w.exchange(ctx, due, t.members[at], t.id, slices.Concat(t.members[:at], t.members[at+1:])...)
		w.teams <- t
	case number%firstEvery == 1:
		first := int(w.firsts.Add(1))
		distance := 2 + first/w.active%(cap(w.teams)-2)
		w.exchange(ctx, due, w.users[first%w.active], "", w.users[(first+distance)%w.active])
	default:
		return false
	}
	return true
}
