package kvraft

import (
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/encoding/protowire"

	kvraftv1 "kvraft.dev/go/kvraft/v1"
)

const (
	batchesMax    = 2 // in flight, for reads and for writes: one is being persisted while the next is in transit
	batchCallsMax = 1_000
	batchBytesMax = 1 << 20
	// Above this number, calls are split evenly between the batches in flight. Otherwise one batch would keep
	// nearly all callers, because callers that get their responses together send their next calls together.
	sharedCallsMin = 256
)

// batch is a group of reads or writes that are sent in one request.
type batch struct {
	calls            []*call
	client, sequence uint64 // writes only: the request ID, which deduplicates retries
	request          *kvraftv1.PipelineRequest
	sent             time.Time
	isPending        bool // sent on the current stream, and awaiting a response
	maybeApplied     bool // an earlier attempt has an unknown outcome
	isStalled        bool // waits for an unavailable cell, and does not hold back further batches
}

func (b *batch) isWrite() bool { return b.calls[0].isWrite() }

// isInDoubt reports whether the batch may have been applied.
func (b *batch) isInDoubt() bool { return b.isWrite() && (b.isPending || b.maybeApplied) }

// timeoutMs returns the time from sending to the latest deadline of the batch's calls.
func (b *batch) timeoutMs() uint32 {
	longest := time.Millisecond
	for _, each := range b.calls {
		longest = max(longest, each.deadline.Sub(b.sent))
	}
	return uint32(min(longest.Milliseconds(), math.MaxUint32))
}

// hasWaiters reports whether any caller is still waiting for the batch.
func (b *batch) hasWaiters() bool {
	return slices.ContainsFunc(b.calls, func(each *call) bool { return !each.isFinished })
}

// batches is the pipeline's state: it decides which batch to send and handles responses. It performs no I/O.
type batches struct {
	reads, writes []*call  // queued calls
	inFlight      []*batch // in order of creation
	unsent        []*batch // the batches in flight that a new stream must resend first
	limits        limitsByTimeout
	dropped       uint32 // late writes not yet reported to the node
	tag           uint64
	client        uint64 // the client ID; 0 until registered
	sequence      uint64 // the last sequence number assigned
}

// hasWaiters discards abandoned calls, and reports whether any call is queued or in flight.
func (q *batches) hasWaiters() bool {
	q.reads, q.writes = withoutAbandoned(q.reads), withoutAbandoned(q.writes)
	return len(q.reads)+len(q.writes)+len(q.inFlight) > 0
}

// withoutAbandoned removes the calls whose callers have stopped waiting.
func withoutAbandoned(calls []*call) []*call {
	return slices.DeleteFunc(calls, func(each *call) bool { return each.isFinished })
}

// queue returns the queue of writes or of reads.
func (q *batches) queue(writes bool) *[]*call {
	if writes {
		return &q.writes
	}
	return &q.reads
}

// restart prepares for a new stream. Batches that may have been applied are resent unchanged. The calls of all
// other batches are requeued, except abandoned ones: their callers were told that nothing was applied.
func (q *batches) restart() {
	q.unsent = slices.Clone(q.inFlight)
	for _, each := range slices.Backward(q.unsent) {
		each.isPending, each.maybeApplied = false, each.isInDoubt()
		if !each.maybeApplied {
			q.drop(each)
			q.requeue(each.calls)
		}
	}
}

// next returns the request to send now, or nil. While the stream is draining, it creates no new batch.
func (q *batches) next(isDraining bool) *kvraftv1.PipelineRequest {
	for len(q.unsent) > 0 {
		resend := q.unsent[0]
		q.unsent = q.unsent[1:]
		if slices.Contains(q.inFlight, resend) {
			return q.send(resend)
		}
	}
	if isDraining {
		return nil
	}
	for _, writes := range []bool{false, true} {
		if calls := q.dequeue(writes); calls != nil {
			return q.send(q.newBatch(calls))
		}
	}
	return nil
}

// dequeue removes the calls of the next read or write batch from their queue. It returns nil if no batch is due.
func (q *batches) dequeue(writes bool) []*call {
	waiting := q.queue(writes)
	count, calls, limit := 0, 0, 0
	for _, each := range q.inFlight {
		if each.isWrite() == writes && !each.isStalled {
			count, calls, limit = count+1, calls+len(each.calls), q.limits.of(each.calls[0]).callsMax
		}
	}
	if count == batchesMax || (writes && q.client == 0) {
		return nil
	}
	if *waiting = withoutAbandoned(*waiting); len(*waiting) == 0 {
		return nil
	}
	calls += len(*waiting)
	// Calls that only the limit has split keep their order: a second batch could overtake a resent call.
	if writes && 0 < limit && limit < calls && calls <= sharedCallsMin {
		return nil
	}
	if inFlight := calls - len(*waiting); 2*len(*waiting) < inFlight {
		return nil // let more calls accumulate: a batch costs the nodes as much as dozens of its calls
	}
	sizeMax := min(batchCallsMax, max(sharedCallsMin, (calls+batchesMax-1)/batchesMax), len(*waiting))
	if writes {
		limits := q.limits.of((*waiting)[0])
		if limits.callsMax > 0 {
			sizeMax = min(sizeMax, limits.callsMax)
		}
		late := limits.countLate(*waiting, sizeMax)
		*waiting, q.dropped = (*waiting)[late:], q.dropped+uint32(late)
	}
	size, taken := 0, 0
	for taken < sizeMax {
		each := (*waiting)[taken]
		size += len(each.command) + len(each.key)
		if taken > 0 && (size > batchBytesMax || each.consistency != (*waiting)[0].consistency) {
			break
		}
		taken++
	}
	found := slices.Clone((*waiting)[:taken])
	*waiting = slices.Delete(*waiting, 0, taken)
	return found
}

func (q *batches) newBatch(calls []*call) *batch {
	q.tag++
	b := &batch{calls: calls, request: &kvraftv1.PipelineRequest{Tag: q.tag}}
	if b.isWrite() {
		q.sequence++
		b.client, b.sequence = q.client, q.sequence
		writes := &kvraftv1.WriteBatch{RequestId: &kvraftv1.RequestId{ClientId: b.client, Sequence: b.sequence}}
		writes.AllowPartial, writes.AllowInterim = true, true
		writes.TracksAttempts = new(true)
		// The commands are already encoded, so they are attached as raw bytes of field 2.
		var commands []byte
		for _, each := range calls {
			commands = protowire.AppendBytes(protowire.AppendTag(commands, 2, protowire.BytesType), each.command)
		}
		writes.ProtoReflect().SetUnknown(commands)
		b.request.Batch = &kvraftv1.PipelineRequest_Writes{Writes: writes}
	} else {
		reads := &kvraftv1.ReadBatch{Consistency: calls[0].consistency}
		for _, each := range calls {
			reads.Keys = append(reads.Keys, each.key)
		}
		b.request.Batch = &kvraftv1.PipelineRequest_Reads{Reads: reads}
	}
	for _, each := range calls {
		each.batch = b
	}
	q.inFlight = append(q.inFlight, b)
	return b
}

func (q *batches) send(b *batch) *kvraftv1.PipelineRequest {
	b.isPending, b.sent = true, time.Now()
	if writes := b.request.GetWrites(); writes != nil {
		writes.RequestId.FirstUnacknowledged = q.firstUnacknowledged(b.client)
		b.request.TimeoutMs, b.request.DroppedWrites, q.dropped = b.timeoutMs(), q.dropped, 0
	}
	return b.request
}

// firstUnacknowledged returns the lowest sequence number in flight for a client ID.
func (q *batches) firstUnacknowledged(client uint64) uint64 {
	first := slices.IndexFunc(q.inFlight, func(each *batch) bool { return each.client == client })
	return q.inFlight[first].sequence
}

// drop removes a batch that is complete or abandoned. No node applies an abandoned batch after receiving the next
// one.
func (q *batches) drop(b *batch) {
	q.inFlight = slices.DeleteFunc(q.inFlight, func(each *batch) bool { return each == b })
}

// requeue puts calls that are known not to have been applied at the front of their queue.
func (q *batches) requeue(calls []*call) {
	if len(calls) > 0 {
		for _, each := range calls {
			each.batch = nil
		}
		waiting := q.queue(calls[0].isWrite())
		*waiting = slices.Concat(calls, *waiting)
	}
}

// handleResponse completes the calls of a batch. It returns an error if the stream must be closed.
func (q *batches) handleResponse(response *kvraftv1.PipelineResponse) *Error {
	index := slices.IndexFunc(q.inFlight, func(each *batch) bool { return each.request.Tag == response.Tag })
	if index < 0 {
		return nil
	}
	b := q.inFlight[index]
	if response.Error != nil {
		return q.handleError(b, response.Error)
	}
	if response.Interim {
		b.isStalled = true
		for i, at := range response.Positions {
			if i < len(response.Results) && int(at) < len(b.calls) {
				b.complete(b.calls[at], response.Header, response.Results[i])
			}
		}
		return nil
	}
	q.drop(b)
	if len(response.Results)+len(response.Values) != len(b.calls) {
		b.fail(newError(Internal, codes.Internal, "the response does not match its batch"))
		return nil
	}
	var toResend []*call
	for i, each := range b.calls {
		if b.isWrite() {
			if !b.complete(each, response.Header, response.Results[i]) {
				toResend = append(toResend, each)
			}
		} else if each.header, each.value = response.Header, response.Values[i]; each.value.Omitted {
			toResend = append(toResend, each)
		} else {
			each.end(nil)
		}
	}
	if b.isWrite() && !b.isStalled {
		q.limits.of(b.calls[0]).note(len(b.calls)-len(toResend), len(toResend), time.Since(b.sent))
	}
	q.requeue(toResend)
	return nil
}

// complete ends a write with its result, unless it has already ended. It returns false if the write must be resent.
func (b *batch) complete(c *call, header *kvraftv1.ResponseHeader, result *kvraftv1.WriteResult) bool {
	if c.isFinished {
		return true
	}
	var failure *Error
	if reported := result.GetError(); reported != nil {
		c.isInDoubt = c.isInDoubt || (b.maybeApplied && !reported.GetStored())
		if failure = batchError(reported); failure.Reason == TooMuchWork {
			return false
		}
	}
	c.header, c.result = header, result
	c.end(failure)
	c.isFinished = true
	return true
}

// handleError handles a batch that failed as a whole. It returns an error if the stream must be closed.
func (q *batches) handleError(b *batch, reported *kvraftv1.PipelineError) *Error {
	failure := batchError(reported)
	b.isPending = false
	if failure.Reason == Overloaded && b.isWrite() {
		q.limits.of(b.calls[0]).noteOverload(len(b.calls))
	}
	if failure.Reason == UnknownClient {
		if b.client == q.client {
			q.client = 0
		}
		q.drop(b)
		if b.maybeApplied {
			b.fail(failure)
		} else {
			q.requeue(b.calls)
		}
		return nil
	}
	// A retry with the same request ID would get the same error.
	isResponseLost := b.maybeApplied && (failure.Reason == AnswerErased || failure.Reason == AnswerTooLarge)
	if !isResponseLost && (failure.isRetryable() || b.maybeApplied) {
		// A rejection does not settle an earlier attempt; only the stored response for the request ID does.
		b.maybeApplied = b.isWrite() && (b.maybeApplied || reported.MaybeApplied)
		return failure
	}
	q.drop(b)
	var unaffected []*call
	for i, each := range b.calls {
		if causedError(i, reported) {
			each.end(failure)
		} else {
			unaffected = append(unaffected, each)
		}
	}
	q.requeue(unaffected)
	return nil
}

// causedError reports whether the call at this index caused its batch to be rejected.
func causedError(index int, reported *kvraftv1.PipelineError) bool {
	if len(reported.RefusedPositions) > 0 {
		return slices.Contains(reported.RefusedPositions, uint32(index))
	}
	// The field has the form writes.commands[3].put.key.
	_, rest, isNamed := strings.Cut(reported.Field, "[")
	number, _, _ := strings.Cut(rest, "]")
	return !isNamed || number == strconv.Itoa(index)
}

// fail ends all calls of a batch with an error that reports whether the batch may have been applied.
func (b *batch) fail(err *Error) {
	failure := *err
	failure.MaybeApplied = b.isInDoubt()
	for _, each := range b.calls {
		each.end(&failure)
	}
}

// failAll fails every call that is queued or in flight.
func (q *batches) failAll(err *Error) {
	for _, each := range q.inFlight {
		each.fail(err)
	}
	for _, each := range slices.Concat(q.reads, q.writes) {
		each.end(err)
	}
	q.reads, q.writes, q.inFlight = nil, nil, nil
}
