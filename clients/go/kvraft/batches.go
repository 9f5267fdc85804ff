package kvraft

import (
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	kvraftv1 "kvraft.dev/go/kvraft/v1"
)

const (
	batchesMax    = 2 // of a kind, under way: one on the disks while the next one travels
	batchCallsMax = 1_000
	batchBytesMax = 1 << 20
	// Of more calls each batch has its share. Otherwise one would have nearly all of a crowd for ever, since
	// those who are answered together call again together.
	sharedCallsMin = 256
)

// batch is calls that travel together.
type batch struct {
	calls            []*call
	client, sequence uint64 // of writes: the number under which they are applied once
	request          *kvraftv1.PipelineRequest
	sent             time.Time
	isOpen           bool // it was sent over this stream, and is not answered
	maybeApplied     bool // by an earlier attempt, of which nobody knows
	isStalled        bool // it waits for an unavailable cell, and does not hold back further batches
}

func (b *batch) isWrite() bool { return b.calls[0].isWrite() }

// isUnknown tells whether it may have been applied.
func (b *batch) isUnknown() bool { return b.isWrite() && (b.isOpen || b.maybeApplied) }

// timeoutMs returns how long after sending its last caller still waits.
func (b *batch) timeoutMs() uint32 {
	longest := time.Millisecond
	for _, each := range b.calls {
		longest = max(longest, each.deadline.Sub(b.sent))
	}
	return uint32(min(longest.Milliseconds(), math.MaxUint32))
}

// isWanted tells whether somebody waits for it.
func (b *batch) isWanted() bool {
	return slices.ContainsFunc(b.calls, func(each *call) bool { return !each.isGone })
}

// batches has what a client asks, and knows nothing of the network: what is to be sent, and what an answer
// means.
type batches struct {
	reads, writes []*call  // that wait
	underWay      []*batch // in the order in which they were made
	unsent        []*batch // of these: what a new stream has to see first
	limits        limitsByTimeout
	dropped       uint32 // late writes that the node has not been told of
	tag           uint64
	client        uint64 // its id; 0: it has none
	sequence      uint64 // the latest number
}

// isWanted tells whether somebody waits for anything.
func (q *batches) isWanted() bool {
	q.reads, q.writes = wanted(q.reads), wanted(q.writes)
	return len(q.reads)+len(q.writes)+len(q.underWay) > 0
}

// wanted takes out the calls that nobody waits for any more.
func wanted(calls []*call) []*call {
	return slices.DeleteFunc(calls, func(each *call) bool { return each.isGone })
}

// waiting returns the calls of a kind that wait.
func (q *batches) waiting(writes bool) *[]*call {
	if writes {
		return &q.writes
	}
	return &q.reads
}

// restart notes that a stream has ended. What may have been applied goes out again over the next one, as it
// is. All else is dissolved, and its calls wait again: but not those whose callers gave up, and were told that
// nothing was applied.
func (q *batches) restart() {
	q.unsent = slices.Clone(q.underWay)
	for _, each := range slices.Backward(q.unsent) {
		each.isOpen, each.maybeApplied = false, each.isUnknown()
		if !each.maybeApplied {
			q.drop(each)
			q.again(each.calls)
		}
	}
}

// next returns what is to be sent now; nil: nothing. Once the stream is to be left nothing new is begun.
func (q *batches) next(isLeaving bool) *kvraftv1.PipelineRequest {
	for len(q.unsent) > 0 {
		again := q.unsent[0]
		q.unsent = q.unsent[1:]
		if slices.Contains(q.underWay, again) {
			return q.send(again)
		}
	}
	if isLeaving {
		return nil
	}
	for _, writes := range []bool{false, true} {
		if calls := q.gather(writes); calls != nil {
			return q.send(q.newBatch(calls))
		}
	}
	return nil
}

// gather takes the calls of the next batch of a kind from those that wait; nil: there is none now.
func (q *batches) gather(writes bool) []*call {
	waiting := q.waiting(writes)
	count, calls, limit := 0, 0, 0
	for _, each := range q.underWay {
		if each.isWrite() == writes && !each.isStalled {
			count, calls, limit = count+1, calls+len(each.calls), q.limits.of(each.calls[0]).callsMax
		}
	}
	if count == batchesMax || (writes && q.client == 0) {
		return nil
	}
	if *waiting = wanted(*waiting); len(*waiting) == 0 {
		return nil
	}
	calls += len(*waiting)
	// Calls that only the limit has split keep their order: a second batch could overtake a resent call.
	if writes && 0 < limit && limit < calls && calls <= sharedCallsMin {
		return nil
	}
	if underWay := calls - len(*waiting); 2*len(*waiting) < underWay {
		return nil // a few let many pass: a batch costs the nodes as much as dozens of its calls
	}
	most := min(batchCallsMax, max(sharedCallsMin, (calls+batchesMax-1)/batchesMax), len(*waiting))
	if writes {
		limits := q.limits.of((*waiting)[0])
		if limits.callsMax > 0 {
			most = min(most, limits.callsMax)
		}
		late := limits.late(*waiting, most)
		*waiting, q.dropped = (*waiting)[late:], q.dropped+uint32(late)
	}
	size, taken := 0, 0
	for taken < most {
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
		writes.TracksAttempts = proto.Bool(true)
		// The commands are encoded already: they stand where this message has its field 2.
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
	q.underWay = append(q.underWay, b)
	return b
}

func (q *batches) send(b *batch) *kvraftv1.PipelineRequest {
	b.isOpen, b.sent = true, time.Now()
	if writes := b.request.GetWrites(); writes != nil {
		writes.RequestId.FirstUnacknowledged = q.firstUnacknowledged(b.client)
		b.request.TimeoutMs, b.request.DroppedWrites, q.dropped = b.timeoutMs(), q.dropped, 0
	}
	return b.request
}

// firstUnacknowledged returns the lowest number for which somebody waits, of those under this id.
func (q *batches) firstUnacknowledged(client uint64) uint64 {
	first := slices.IndexFunc(q.underWay, func(each *batch) bool { return each.client == client })
	return q.underWay[first].sequence
}

// drop forgets a batch: it is answered, or nobody waits for it, and then no node applies it once it has seen
// the next one.
func (q *batches) drop(b *batch) {
	q.underWay = slices.DeleteFunc(q.underWay, func(each *batch) bool { return each == b })
}

// again puts calls that were certainly not applied before all others.
func (q *batches) again(calls []*call) {
	if len(calls) > 0 {
		for _, each := range calls {
			each.batch = nil
		}
		waiting := q.waiting(calls[0].isWrite())
		*waiting = slices.Concat(calls, *waiting)
	}
}

// take gives an answer to those who wait for it. It returns why the stream has to be left, if it has to be.
func (q *batches) take(response *kvraftv1.PipelineResponse) *Error {
	place := slices.IndexFunc(q.underWay, func(each *batch) bool { return each.request.Tag == response.Tag })
	if place < 0 {
		return nil
	}
	b := q.underWay[place]
	if response.Error != nil {
		return q.refused(b, response.Error)
	}
	if response.Interim {
		b.isStalled = true
		for i, at := range response.Positions {
			if i < len(response.Results) && int(at) < len(b.calls) {
				b.answer(b.calls[at], response.Header, response.Results[i])
			}
		}
		return nil
	}
	q.drop(b)
	if len(response.Results)+len(response.Values) != len(b.calls) {
		b.fail(newError(Internal, codes.Internal, "the response does not match its batch"))
		return nil
	}
	var left []*call
	for i, each := range b.calls {
		if b.isWrite() {
			if !b.answer(each, response.Header, response.Results[i]) {
				left = append(left, each)
			}
		} else if each.header, each.value = response.Header, response.Values[i]; each.value.Omitted {
			left = append(left, each)
		} else {
			each.end(nil)
		}
	}
	if b.isWrite() && !b.isStalled {
		q.limits.of(b.calls[0]).note(len(b.calls)-len(left), len(left), time.Since(b.sent))
	}
	q.again(left)
	return nil
}

// answer ends a write with its result, unless it has ended. It returns false if the write must be sent again.
func (b *batch) answer(c *call, header *kvraftv1.ResponseHeader, result *kvraftv1.WriteResult) bool {
	if c.isGone {
		return true
	}
	var failure *Error
	if said := result.GetError(); said != nil {
		c.isInDoubt = c.isInDoubt || (b.maybeApplied && !isStored(said))
		if failure = ofBatch(said); failure.Reason == TooMuchWork {
			return false
		}
	}
	c.header, c.result = header, result
	c.end(failure)
	c.isGone = true
	return true
}

// refused deals with a batch that failed as a whole. It returns why the stream has to be left, if it has to
// be.
func (q *batches) refused(b *batch, said *kvraftv1.PipelineError) *Error {
	failure := ofBatch(said)
	b.isOpen = false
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
			q.again(b.calls)
		}
		return nil
	}
	// Asked again, the number would be answered the same.
	isGone := b.maybeApplied && (failure.Reason == AnswerErased || failure.Reason == AnswerTooLarge)
	if !isGone && (failure.repeats() || b.maybeApplied) {
		// A refusal says nothing of an earlier attempt; only an answer to the number does.
		b.maybeApplied = b.isWrite() && (b.maybeApplied || said.MaybeApplied)
		return failure
	}
	q.drop(b)
	var others []*call
	for i, each := range b.calls {
		if isGuilty(i, said) {
			each.end(failure)
		} else {
			others = append(others, each)
		}
	}
	q.again(others)
	return nil
}

// isGuilty tells whether a batch was refused because of the call at this place in it.
func isGuilty(place int, said *kvraftv1.PipelineError) bool {
	if len(said.RefusedPositions) > 0 {
		return slices.Contains(said.RefusedPositions, uint32(place))
	}
	// As in writes.commands[3].put.key.
	_, rest, isNamed := strings.Cut(said.Field, "[")
	number, _, _ := strings.Cut(rest, "]")
	return !isNamed || number == strconv.Itoa(place)
}

// fail tells all callers of a batch why it failed, and whether it was applied.
func (b *batch) fail(err *Error) {
	told := *err
	told.MaybeApplied = b.isUnknown()
	for _, each := range b.calls {
		each.end(&told)
	}
}

// failAll tells all callers why they are not served any more.
func (q *batches) failAll(err *Error) {
	for _, each := range q.underWay {
		each.fail(err)
	}
	for _, each := range slices.Concat(q.reads, q.writes) {
		each.end(err)
	}
	q.reads, q.writes, q.underWay = nil, nil, nil
}
