package main

import (
	"context"
	"fmt"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// FaultySystem delivers from memory, and passes one delivery through a fault.
type faultySystem struct {
	// Whether the fault affects a read receipt or a message. It is the third of its kind for user0.
	hitsReceipt bool
	fault       func(d delivery) []delivery
	seen        int
	// So many messages do not reach a second device.
	lostCopies int
	// Whether the first send is refused.
	refuses    bool
	hasRefused atomic.Bool
	// If set, it is called during each send.
	onSend func(*message)
	// The sequence numbers leave gaps, so that a fault can assign others.
	seq   uint64
	mutex sync.Mutex
}

type faultyDevice struct {
	*user
	system *faultySystem
}

func (d faultyDevice) receive() error {
	d.connected()
	runtime.Goexit() // the connection never ends
	return nil
}

func (d faultyDevice) send(_ context.Context, m *message) error {
	time.Sleep(time.Millisecond)
	if d.system.onSend != nil {
		d.system.onSend(m)
	}
	if d.system.refuses && !d.system.hasRefused.Swap(true) {
		return kvraftError("OVERLOADED", "", true, time.Second)
	}
	for _, recipient := range m.recipients {
		d.system.enqueue(recipient, d.id, m.payload)
	}
	d.system.mutex.Lock()
	defer d.system.mutex.Unlock()
	for _, u := range append([]*user{d.user}, m.recipients...) {
		if d.system.lostCopies--; u.tablet != nil && d.system.lostCopies < 0 {
			u.tablet.deliver(publication("", 0, d.id, m.payload))
		}
	}
	return nil
}

func (d faultyDevice) markRead(ctx context.Context, read delivery) error {
	for _, each := range read.earlier {
		_ = d.markRead(ctx, each.delivery)
	}
	all := d.workload.users
	sender := all[slices.IndexFunc(all, func(u *user) bool { return u.id == read.sender })]
	d.system.enqueue(sender, d.id, receiptFor(read))
	return nil
}

func (faultyDevice) join(context.Context, string, []*user) error { return nil }

func (s *faultySystem) enqueue(to *user, sender string, data []byte) {
	s.mutex.Lock()
	defer s.mutex.Unlock()
	s.seq += 10
	deliveries := []delivery{publication("", s.seq, sender, data)}
	if to.index == 0 && deliveries[0].isReceipt == s.hitsReceipt {
		if s.seen++; s.seen == 3 {
			deliveries = s.fault(deliveries[0])
		}
	}
	for _, d := range deliveries {
		to.deliver(d)
	}
}

func TestVerification(t *testing.T) {
	withSeq := func(d delivery, seq uint64) delivery { d.seq = seq; return d }
	cases := map[string]struct {
		fault func(delivery) []delivery
		want  verdict
	}{
		"none":        {func(d delivery) []delivery { return []delivery{d} }, verdict{}},
		"loss":        {func(delivery) []delivery { return nil }, verdict{Lost: 1, Unfinished: 1}},
		"duplication": {func(d delivery) []delivery { return []delivery{d, withSeq(d, d.seq+1)} }, verdict{Duplicated: 1}},
		"redelivery":  {func(d delivery) []delivery { return []delivery{d, d} }, verdict{Redelivered: 1}},
		"reordering":  {func(d delivery) []delivery { return []delivery{withSeq(d, 1)} }, verdict{Reordered: 1}},
	}
	for name, each := range cases {
		for _, hitsReceipt := range []bool{false, true} {
			t.Run(fmt.Sprintf("%s/receipt=%t", name, hitsReceipt), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					s := &faultySystem{hitsReceipt: hitsReceipt, fault: each.fault}
					if got := chatThrough(t, s).Verdict; got != each.want {
						t.Errorf("got %+v, want %+v", got, each.want)
					}
				})
			})
		}
	}
}

func TestARefusedSendIsRetriedAfterTheDelay(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		got := chatThrough(t, &faultySystem{refuses: true, fault: func(d delivery) []delivery { return []delivery{d} }})
		if got.Failures["OVERLOADED"] != 1 || got.Completed.MaxMs < 1_000 || got.Verdict != (verdict{}) {
			t.Errorf("got %+v", got)
		}
	})
}

func TestMixedRun(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &faultySystem{fault: func(d delivery) []delivery { return []delivery{d} }}
		w := newWorkload(256)
		for i := range 40 {
			w.addUser(fmt.Sprint("user", i), "", func(u *user) device { return faultyDevice{u, s} }).cell = fmt.Sprint(i % 2)
		}
		run := command{Do: "run", InFlight: 8, IsMixed: true, Count: 100}
		for _, c := range []command{{Do: "connect", Users: 40}, {Do: "teams"}, run} {
			if err := w.execute(c); err != nil {
				t.Fatal(err)
			}
		}
		// Teams and new conversations have an even distance here, and so stay in one cell.
		got := w.report()
		if got.Completed.Count != 100 || got.Delivered.Count != 80+20*9 || got.Crossing != 75 || got.Verdict != (verdict{}) {
			t.Errorf("got %+v", got)
		}
	})
}

func TestRealisticRun(t *testing.T) {
	for _, lost := range []int{0, 1} {
		synctest.Test(t, func(t *testing.T) {
			got := runRealistic(t, &faultySystem{lostCopies: lost}, 100)
			if got.Verdict.Lost != lost || (got.Verdict == verdict{} && got.Delivered.Count == 80+20*9) != (lost == 0) {
				t.Errorf("got %+v", got)
			}
		})
	}
}

func TestASlowCellGetsItsShareOfTheRealisticLoad(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var direct, toGroups atomic.Int64
		runRealistic(t, &faultySystem{onSend: func(m *message) {
			switch {
			case m.group == "" && m.recipients[0].index < 4:
				direct.Add(1)
			case m.group == "team-user0":
				toGroups.Add(1)
			default:
				return
			}
			time.Sleep(time.Second)
		}}, 800)
		// It has a tenth of the users, and one of the 4 groups.
		if direct.Load() != 640/10 || toGroups.Load() != 160/4 {
			t.Errorf("got %d direct and %d group messages", direct.Load(), toGroups.Load())
		}
	})
}

func TestTheWritersOfAGroupTakeTurns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var sends sync.Map
		runRealistic(t, &faultySystem{onSend: func(m *message) {
			if _, isRepeated := sends.LoadOrStore(fmt.Sprint(m.group, time.Now()), true); isRepeated && m.group != "" {
				t.Errorf("two members of %s wrote at once", m.group)
			}
		}}, 100)
	})
}

func runRealistic(t *testing.T, s *faultySystem, count int64) report {
	s.fault = func(d delivery) []delivery { return []delivery{d} }
	w, newDevice := newWorkload(256), func(u *user) device { return faultyDevice{u, s} }
	w.isRealistic = true
	for i := range 40 {
		w.addUser(fmt.Sprint("user", i), "", newDevice).addTablet("", newDevice)
	}
	for _, c := range []command{{Do: "connect", Users: 40}, {Do: "teams"}, {Do: "run", InFlight: 8, Count: count}} {
		if err := w.execute(c); err != nil {
			t.Fatal(err)
		}
	}
	return w.report()
}

func chatThrough(t *testing.T, s *faultySystem) report {
	w := newWorkload(256)
	for i := range 5 {
		w.addUser(fmt.Sprint("user", i), "", func(u *user) device { return faultyDevice{u, s} })
	}
	for _, c := range []command{{Do: "connect", Users: 5}, {Do: "start", InFlight: 3}} {
		if err := w.execute(c); err != nil {
			t.Fatal(err)
		}
	}
	time.Sleep(50 * time.Millisecond) // on the test's fake clock
	w.stop()
	return w.report()
}
