package main

import (
	"log"
	"sync"
	"sync/atomic"
	"syscall"
	"time"
)

const (
	// SetupCallers is the concurrency with which inputs are written.
	setupCallers = 64
	pollInterval = 2 * time.Millisecond
)

// A trial is a work whose input is ready.
type trial struct {
	// Call performs one operation and checks its response. Numbers are consecutive across rounds.
	call func(caller, number int)
	// Prepare, if set, writes an input that one call consumes. A round then has only that call.
	prepare func()
	// Verify, if set, checks the effects of all calls so far.
	verify func(calls int)
}

type rounds struct {
	trial
	callers  int
	duration time.Duration
	calls    atomic.Int64
}

type result struct {
	Operations int64   `json:"operations"`
	Seconds    float64 `json:"seconds"`
	CPUSeconds float64 `json:"client_cpu_s"`
}

// Run lets each caller call at least once, and again until the duration has passed.
func (r *rounds) run() result {
	before, cpuBefore, began := r.calls.Load(), cpuTime(), time.Now()
	var callers sync.WaitGroup
	for caller := range r.callers {
		callers.Go(func() {
			for {
				r.call(caller, int(r.calls.Add(1)-1))
				if r.prepare != nil || time.Since(began) >= r.duration {
					return
				}
			}
		})
	}
	callers.Wait()
	return result{r.calls.Load() - before, time.Since(began).Seconds(), (cpuTime() - cpuBefore).Seconds()}
}

func cpuTime() time.Duration {
	var usage syscall.Rusage
	check(syscall.Getrusage(syscall.RUSAGE_SELF, &usage))
	return time.Duration(usage.Utime.Nano() + usage.Stime.Nano())
}

// Each calls do for the numbers below count, with this concurrency.
func each(count, concurrency int, do func(number int)) {
	var callers sync.WaitGroup
	for first := range min(count, concurrency) {
		callers.Go(func() {
			for number := first; number < count; number += concurrency {
				do(number)
			}
		})
	}
	callers.Wait()
}

// Await polls until a condition holds.
func await(holds func() bool) {
	for !holds() {
		time.Sleep(pollInterval)
	}
}

// A tally counts the events or messages that streams receive in the background.
type tally chan int

func newTally() tally { return make(tally, 1<<12) }

func (t tally) add(count int) { t <- count }

// Take waits until exactly this number more have arrived.
func (t tally) take(wanted int) {
	found := 0
	for found < wanted {
		found += <-t
	}
	expect("arrivals", found, wanted)
}

func expect[T comparable](what string, found, wanted T) {
	if found != wanted {
		log.Fatalf("%s: found %v, expected %v", what, found, wanted)
	}
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func must[T any](value T, err error) T {
	check(err)
	return value
}
