package main

import (
	"context"
	"fmt"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"time"
)

// Patience is what connecting, and the last answers after the end, may take.
const patience = 20 * time.Second

// Measured is what came of a load.
type measured struct {
	OperationsPerS float64 `json:"operations_per_s"`
	P50Ms          float64 `json:"p50_ms"`
	P99Ms          float64 `json:"p99_ms"`
	// Of all operations, those of the warm-up too.
	Failures   uint64 `json:"failures"`
	Operations uint64 `json:"operations"`
	// CPU time of the generator during the load.
	CPUSeconds float64 `json:"cpu_s"`
	Leader     int     `json:"leader"`
}

// Drive lets so many callers call, each again as soon as it is answered. Calls that end in the first quarter are
// not measured. The callers are spread evenly over the calls, one per connection.
func drive(ctx context.Context, calls []call, callers int, duration time.Duration) measured {
	setupSeconds := cpuSeconds()
	var numbers, failures atomic.Uint64
	var failed sync.Once
	var waiting sync.WaitGroup
	start := time.Now().Add(duration / 4)
	end := start.Add(duration)
	latencies := make([][]time.Duration, callers)
	for caller := range callers {
		call := calls[caller%len(calls)]
		waiting.Go(func() {
			for began := time.Now(); began.Before(end); began = time.Now() {
				if err := call(ctx, numbers.Add(1)-1); err != nil {
					failures.Add(1)
					failed.Do(func() { fmt.Fprintln(os.Stderr, "the first failure:", err) })
				} else if now := time.Now(); now.After(start) && now.Before(end) {
					latencies[caller] = append(latencies[caller], now.Sub(began))
				}
			}
		})
	}
	waiting.Wait()
	all := slices.Concat(latencies...)
	slices.Sort(all)
	return measured{
		OperationsPerS: float64(len(all)) / duration.Seconds(),
		P50Ms:          percentile(all, 50),
		P99Ms:          percentile(all, 99),
		Failures:       failures.Load(),
		Operations:     numbers.Load(),
		CPUSeconds:     cpuSeconds() - setupSeconds,
	}
}

// Percentile returns milliseconds.
func percentile(sorted []time.Duration, percent int) float64 {
	if len(sorted) == 0 {
		return 0
	}
	return sorted[len(sorted)*percent/100].Seconds() * 1e3
}

func cpuSeconds() float64 {
	var usage syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &usage); err != nil {
		return 0
	}
	return time.Duration(usage.Utime.Nano() + usage.Stime.Nano()).Seconds()
}
