// Overload measures a cluster's capacity for one kind of write, offers a multiple of it, and prints the result as JSON.
//
// The load is open: calls begin on schedule, whatever has become of earlier ones. A call is attempted three times,
// and waits for the server's retry delay in between. `make bench-overload` builds and runs it.
package main

import (
	"context"
	"encoding/json"
	"flag"
	"fmt"
	"os"
	"runtime/debug"
	"sync"
	"sync/atomic"
	"time"
)

const (
	attempts = 3
	// The latency that counts as normal after the load, unless the idle cluster's is over a third of it.
	normalLatency = 100 * time.Millisecond
	recoveryMax   = 70 * time.Second
)

var (
	client      = flag.String("client", "generated", "generated, library or device")
	operation   = flag.String("operation", "put", "put, txn, send or group")
	endpoints   = flag.String("endpoints", "", "comma-separated host:port of the nodes, or of a gateway for devices")
	connections = flag.Int("connections", 4, "number of connections or libraries")
	senders     = flag.String("senders", "", "file with a user ID and a token on each line; each owns the group of that name")
	group       = flag.String("group", "", "the group of all senders, instead of their own")
	recipients  = flag.Uint64("recipients", 1, "number of the users user0, user1 and so on")
	callers     = flag.Int("callers", 64, "number of concurrent calls with which the capacity is measured")
	factor      = flag.Float64("factor", 6, "the offered load, as a multiple of the capacity")
	duration    = flag.Duration("duration", time.Minute, "duration of the overload")
	timeout     = flag.Duration("timeout", 2*time.Second, "deadline of each attempt")
	caFile      = flag.String("ca-file", "", "CA certificate that verifies the nodes")
	certFile    = flag.String("cert-file", "", "client certificate")
	keyFile     = flag.String("key-file", "", "its private key")
)

// Attempt sends the write with this number once. After a failure, it returns the reason and the retry delay.
type attempt func(ctx context.Context, number uint64) (reason string, delay time.Duration)

type load struct {
	attempt  attempt
	numbers  atomic.Uint64
	hasEnded atomic.Bool
	mutex    sync.Mutex
	failures map[string]int
}

type result struct {
	Capacity float64 `json:"capacity"`
	// Failures while the capacity was measured.
	Refused  int            `json:"refused"`
	Offered  float64        `json:"offered"`
	Goodput  float64        `json:"goodput"`
	Recovery float64        `json:"recovery_s"`
	Failures map[string]int `json:"failures"`
}

func main() {
	flag.Parse()
	debug.SetGCPercent(800) // the stacks of waiting calls would keep the collector busy
	send, err := connect()
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
	l, r := &load{attempt: send, failures: map[string]int{}}, result{}
	l.saturate(2 * time.Second)
	clear(l.failures)
	r.Capacity = l.saturate(5 * time.Second)
	for _, count := range l.failures {
		r.Refused += count
	}
	time.Sleep(time.Second)
	normal := max(normalLatency, 3*min(l.probe(), l.probe(), l.probe()))
	r.Offered, r.Goodput = l.flood(*factor * r.Capacity)
	r.Recovery = l.recovery(normal).Seconds()
	l.mutex.Lock()
	r.Failures = l.failures
	_ = json.NewEncoder(os.Stdout).Encode(r)
}

// Call makes the attempts of one write, and returns whether one has succeeded.
func (l *load) call(attempts int) bool {
	number := l.numbers.Add(1)
	for left := attempts - 1; left >= 0; left-- {
		ctx, cancel := context.WithTimeout(context.Background(), *timeout)
		reason, delay := l.attempt(ctx, number)
		cancel()
		if reason == "" {
			return true
		}
		l.mutex.Lock()
		l.failures[reason]++
		l.mutex.Unlock()
		if left > 0 {
			if time.Sleep(delay); l.hasEnded.Load() {
				break
			}
		}
	}
	return false
}

// Saturate returns the rate of callers that each wait for their response.
func (l *load) saturate(length time.Duration) float64 {
	var done atomic.Int64
	var running sync.WaitGroup
	began := time.Now()
	for range *callers {
		running.Go(func() {
			for time.Since(began) < length {
				if l.call(1) {
					done.Add(1)
				}
			}
		})
	}
	running.Wait()
	return float64(done.Load()) / time.Since(began).Seconds()
}

// Flood returns the rates of calls that have begun and that have succeeded.
func (l *load) flood(rate float64) (offered, goodput float64) {
	var done atomic.Int64
	begun, began := 0, time.Now()
	for ; time.Since(began) < *duration; time.Sleep(time.Millisecond) {
		for due := int(rate * time.Since(began).Seconds()); begun < due; begun++ {
			go func() {
				if l.call(attempts) {
					done.Add(1)
				}
			}()
		}
	}
	l.hasEnded.Store(true)
	seconds := time.Since(began).Seconds()
	return float64(begun) / seconds, float64(done.Load()) / seconds
}

func (l *load) probe() time.Duration {
	began := time.Now()
	if !l.call(1) {
		return *timeout
	}
	return time.Since(began)
}

// Recovery returns the time until the start of the first second in which all writes have a normal latency.
func (l *load) recovery(normal time.Duration) time.Duration {
	began := time.Now()
	since := began
	for time.Since(since) < time.Second && time.Since(began) < recoveryMax {
		if l.probe() > normal {
			since = time.Now()
		}
		time.Sleep(100 * time.Millisecond)
	}
	return since.Sub(began)
}
