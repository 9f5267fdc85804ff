package kvraft

import (
	"math/bits"
	"time"
)

// limitsByTimeout keeps separate limits for timeouts that differ by a factor of 2. A short timeout can expire on an
// idle node, so its expiry is no evidence about a longer one.
type limitsByTimeout [64]batchLimits

// of returns the limits of a batch that begins with this call.
func (l *limitsByTimeout) of(first *call) *batchLimits {
	return &l[bits.Len64(uint64(max(0, first.timeout.Milliseconds())))]
}

// batchLimits keeps write batches useful when the client has more calls than the cluster can apply. The oldest
// call of a long queue is about to time out, and a node applies only the start of a batch of expensive commands.
type batchLimits struct {
	callsMax      int           // 0: unknown
	latency, last time.Duration // latency is the shorter of the last two, so that an election does not count
	isOverloaded  bool          // set from an OVERLOADED error until the queue fits in one batch
}

// note adapts to a response, in which resent commands have failed with TOO_MUCH_WORK.
func (l *batchLimits) note(executed, resent int, latency time.Duration) {
	l.latency, l.last = min(latency, l.last), latency
	if resent > 0 {
		l.callsMax = max(1, executed)
	} else if l.callsMax > 0 {
		l.callsMax = max(l.callsMax, executed+executed/4+1)
	}
}

// noteOverload adapts to a batch that has failed with OVERLOADED. The batches of all clients share one queue.
func (l *batchLimits) noteOverload(calls int) {
	l.callsMax, l.isOverloaded = max(1, calls/2), true
}

// noteTimeout adapts to a batch whose calls have all timed out. A node may still be working on it.
// Such a batch gives no latency sample, so the estimate backs off until a response arrives in time.
func (l *batchLimits) noteTimeout(calls int) {
	l.callsMax = max(1, calls/4)
	l.latency = min(max(10*time.Millisecond, 2*l.latency), time.Minute)
	l.last = max(l.last, l.latency)
}

// countLate returns how many of the oldest queued writes would probably time out in flight, or be refused. They are
// left to time out. The last batch of a queue is always sent.
func (l *batchLimits) countLate(waiting []*call, sizeMax int) (count int) {
	l.isOverloaded = l.isOverloaded && len(waiting) > sizeMax
	for now := time.Now(); len(waiting)-count > sizeMax; count++ {
		each := waiting[count]
		needed := min(3*l.latency, each.timeout/2)
		if l.isOverloaded {
			needed = each.timeout * 3 / 4
		}
		if each.timeout <= 0 || each.deadline.Sub(now) >= needed {
			break
		}
	}
	return count
}
