package kvraft

import (
	"context"
	"fmt"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/proto"

	kvraftv1 "kvraft.dev/go/kvraft/v1"
)

func TestWriteReportedAsNotAppliedIsNotResent(t *testing.T) {
	p := newPipeline(&nodes{})
	p.batches.client = 7
	put := func(key string) *call {
		c := newCall(&kvraftv1.PutRequest{Key: []byte(key)}, &kvraftv1.PutResponse{})
		p.batches.writes = append(p.batches.writes, c)
		return c
	}
	assertSent := func(expected string) {
		t.Helper()
		if sent := summarize(t, p.batches.next(false)); sent != expected {
			t.Errorf("sent %q, want %q", sent, expected)
		}
	}
	assertAbandoned := func(c *call, maybeApplied bool) {
		t.Helper()
		if err := p.abandon(context.Background(), c); err.MaybeApplied != maybeApplied {
			t.Error(err)
		}
	}

	refused := put("refused")
	put("b")
	assertSent("1 from 1: refused b")
	open := put("open")
	put("d")
	assertSent("2 from 1: open d")
	put("e")
	noLeader := &kvraftv1.PipelineError{Code: int32(codes.Unavailable), Reason: string(NoLeader)}
	if p.batches.handleResponse(&kvraftv1.PipelineResponse{Tag: 1, Error: noLeader}) == nil {
		t.Error("the stream must be closed")
	}
	assertAbandoned(refused, false)
	assertAbandoned(open, true)

	p.batches.restart()
	assertSent("2 from 2: open d")
	assertSent("3 from 2: b e")
}

func TestRetryFailsIfTheStoredResponseIsGone(t *testing.T) {
	for _, reason := range []Reason{AnswerErased, AnswerTooLarge} {
		q := &batches{client: 7}
		c := newCall(&kvraftv1.PutRequest{Key: []byte("k")}, &kvraftv1.PutResponse{})
		q.writes = []*call{c}
		q.next(false)
		q.restart()
		q.next(false)
		gone := &kvraftv1.PipelineError{Reason: string(reason), MaybeApplied: true}
		if q.handleResponse(&kvraftv1.PipelineResponse{Tag: 1, Error: gone}) != nil {
			t.Error("a healthy node must not cause a failover")
		}
		if c.err == nil || c.err.Reason != reason || !c.err.MaybeApplied || q.hasWaiters() {
			t.Error(reason, c.err)
		}
	}
}

func TestRefusalShrinksOnlyTheBatchesOfSimilarTimeouts(t *testing.T) {
	for timeout, expected := range map[time.Duration]int{30 * time.Second: 1, 300 * time.Second: 20} {
		q := &batches{client: 7}
		put := func(timeout time.Duration) {
			c := newCall(&kvraftv1.PutRequest{Key: []byte("k")}, &kvraftv1.PutResponse{})
			c.timeout, c.deadline = timeout, time.Now().Add(timeout)
			q.writes = append(q.writes, c)
		}
		put(30 * time.Second)
		q.next(false)
		refusal := &kvraftv1.PipelineError{Code: int32(codes.ResourceExhausted), Reason: string(Overloaded)}
		q.handleResponse(&kvraftv1.PipelineResponse{Tag: 1, Error: refusal})
		for range 20 {
			put(timeout)
		}
		if size := len(q.dequeue(true)); size != expected {
			t.Errorf("a batch with a timeout of %v has %d calls, want %d", timeout, size, expected)
		}
	}
}

func TestAbandonedCallIsDroppedWhileDisconnected(t *testing.T) {
	p := newPipeline(&nodes{})
	c := newCall(&kvraftv1.GetRequest{}, &kvraftv1.GetResponse{})
	p.batches.reads = []*call{c}
	p.abandon(context.Background(), c)
	if p.batches.hasWaiters() {
		t.Error("the abandoned call is still queued")
	}
}

func TestBatchStalledOnACellDelaysNoOtherCall(t *testing.T) {
	q := &batches{client: 7}
	put := func(key string) *call {
		c := newCall(&kvraftv1.PutRequest{Key: []byte(key)}, &kvraftv1.PutResponse{})
		q.writes = append(q.writes, c)
		return c
	}
	waiting, served := put("waiting"), put("served")
	q.next(false)
	q.restart()
	q.next(false)
	put("b")
	q.next(false)
	put("c")
	applied := &kvraftv1.WriteResult{Revision: 5}
	q.handleResponse(&kvraftv1.PipelineResponse{Tag: 1, Interim: true, Positions: []uint32{1}, Results: []*kvraftv1.WriteResult{applied}})
	if served.result != applied || waiting.isFinished {
		t.Error("only the served call must complete")
	}
	if sent := summarize(t, q.next(false)); sent != "3 from 1: c" {
		t.Errorf("sent %q", sent)
	}
	down := &kvraftv1.PipelineError{Code: int32(codes.Unavailable), Reason: string(NoLeader)}
	failed := &kvraftv1.WriteResult{Result: &kvraftv1.WriteResult_Error{Error: down}}
	q.handleResponse(&kvraftv1.PipelineResponse{Tag: 1, Results: []*kvraftv1.WriteResult{failed, applied}})
	if served.err != nil || waiting.err == nil || !waiting.err.MaybeApplied {
		t.Error(served.err, waiting.err)
	}
}

// summarize decodes a request as a node would, and formats its sequence number, first unacknowledged one, and keys.
func summarize(t *testing.T, request *kvraftv1.PipelineRequest) string {
	t.Helper()
	encoded, err := proto.Marshal(request)
	if err != nil {
		t.Fatal(err)
	}
	found := &kvraftv1.PipelineRequest{}
	if err := proto.Unmarshal(encoded, found); err != nil {
		t.Fatal(err)
	}
	id := found.GetWrites().GetRequestId()
	text := fmt.Sprintf("%d from %d:", id.GetSequence(), id.GetFirstUnacknowledged())
	for _, each := range found.GetWrites().GetCommands() {
		text += " " + string(each.GetPut().GetKey())
	}
	return text
}
