package kvraft

import "time"

// batchLimits keeps write batches useful when the client has more calls than the cluster can apply. The oldest
// call of a long queue is about to time out, and a node applies only the start of a batch of expensive commands.
type batchLimits struct {
	callsMax      int           // 0: unknown
	latency, last time.Duration // latency is the shorter of the last two, so that an election does not count
}

// note adapts to a response, in which resent commands have failed with TOO_MUCH_WORK.
func (l *batchLimits) note(executed, resent int, took time.Duration) {
	l.latency, l.last = min(took, l.last), took
	if resent > 0 {
		l.callsMax = max(1, executed)
	} else if l.callsMax > 0 {
		l.callsMax = max(l.callsMax, executed+executed/4+1)
	}
}

// noteOverload adapts to a batch that has failed with OVERLOADED. The batches of all clients share one queue.
func (l *batchLimits) noteOverload(calls int) {
	l.callsMax = max(1, calls/2)
}

// isLate reports whether a queued write would probably time out in flight. It is then left to time out.
func (l *batchLimits) isLate(c *call, now time.Time) bool {
	return c.isWrite() && c.timeout > 0 && c.deadline.Sub(now) < min(3*l.latency, c.timeout/2)
}
