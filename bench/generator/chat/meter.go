package main

import (
	"maps"
	"slices"
	"sync"
	"time"
)

// Counts covers one measurement interval.
type counts struct {
	// Completed messages with a recipient in another cell than the sender's.
	Crossing int `json:"crossing"`
	// Established connections that ended.
	Disconnects int `json:"disconnects"`
	// Failed calls and connections by reason.
	Failures map[string]int `json:"failures"`
	// The longest time without a completed message.
	LongestGapMs float64 `json:"longest_gap_ms"`
}

type latency struct {
	Count int     `json:"count"`
	P50Ms float64 `json:"p50_ms"`
	P99Ms float64 `json:"p99_ms"`
	MaxMs float64 `json:"max_ms"`
}

type report struct {
	counts
	Seconds float64 `json:"seconds"`
	Online  int     `json:"online"`
	// From the time at which a message was due until a recipient had it, and until it was complete.
	Delivered latency `json:"delivered"`
	Completed latency `json:"completed"`
	Verdict   verdict `json:"verdict"`
	// Describes the first violations of the verdict.
	Findings []string `json:"findings,omitempty"`
}

// Meter collects the figures of the current measurement interval.
type meter struct {
	mutex                   sync.Mutex
	counts                  counts
	online                  int
	began, lastCompletion   time.Time
	deliveries, completions []time.Duration
}

func (m *meter) update(change func()) {
	m.mutex.Lock()
	defer m.mutex.Unlock()
	change()
}

func (m *meter) reset() {
	m.update(func() {
		m.counts = counts{Failures: map[string]int{}}
		m.began, m.lastCompletion = time.Now(), time.Now()
		m.deliveries, m.completions = nil, nil
	})
}

func (m *meter) crossed()      { m.update(func() { m.counts.Crossing++ }) }
func (m *meter) connected()    { m.update(func() { m.online++ }) }
func (m *meter) disconnected() { m.update(func() { m.online--; m.counts.Disconnects++ }) }

func (m *meter) delivered(after time.Duration) {
	m.update(func() { m.deliveries = append(m.deliveries, after) })
}

func (m *meter) completed(after time.Duration) {
	m.update(func() {
		m.completions = append(m.completions, after)
		m.counts.LongestGapMs, m.lastCompletion = m.longestGapMs(), time.Now()
	})
}

func (m *meter) failed(failure *transient) {
	m.update(func() { m.counts.Failures[failure.reason]++ })
}

func (m *meter) longestGapMs() float64 {
	return max(m.counts.LongestGapMs, milliseconds(time.Since(m.lastCompletion)))
}

func (m *meter) report() (r report) {
	m.update(func() {
		r = report{counts: m.counts, Seconds: time.Since(m.began).Seconds(), Online: m.online}
		r.Failures, r.LongestGapMs = maps.Clone(r.Failures), m.longestGapMs()
		r.Delivered, r.Completed = summarize(m.deliveries), summarize(m.completions)
	})
	return r
}

func summarize(durations []time.Duration) latency {
	n := len(durations)
	if n == 0 {
		return latency{}
	}
	slices.Sort(durations)
	return latency{n, milliseconds(durations[n/2]), milliseconds(durations[n*99/100]), milliseconds(durations[n-1])}
}

func milliseconds(d time.Duration) float64 { return d.Seconds() * 1e3 }

// Progress returns a number that grows with each delivery and completion.
func (m *meter) progress() (count int) {
	m.update(func() { count = len(m.deliveries) + len(m.completions) })
	return count
}
