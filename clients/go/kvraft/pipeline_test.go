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
	isSent := func(expected string) {
		t.Helper()
		if sent := said(t, p.batches.next(false)); sent != expected {
			t.Errorf("%q is sent, and not %q", sent, expected)
		}
	}
	givesUp := func(c *call, maybeApplied bool) {
		t.Helper()
		if err := p.giveUp(context.Background(), c); err.MaybeApplied != maybeApplied {
			t.Error(err)
		}
	}

	refused := put("refused")
	put("b")
	isSent("1 from 1: refused b")
	open := put("open")
	put("d")
	isSent("2 from 1: open d")
	put("e")
	nobodyLeads := &kvraftv1.PipelineError{Code: int32(codes.Unavailable), Reason: string(NoLeader)}
	if p.batches.take(&kvraftv1.PipelineResponse{Tag: 1, Error: nobodyLeads}) == nil {
		t.Error("the stream has to be left")
	}
	givesUp(refused, false)
	givesUp(open, true)

	p.batches.restart()
	isSent("2 from 2: open d")
	isSent("3 from 2: b e")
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
		if q.take(&kvraftv1.PipelineResponse{Tag: 1, Error: gone}) != nil {
			t.Error("the node works, and is to be kept")
		}
		if c.err == nil || c.err.Reason != reason || !c.err.MaybeApplied || q.isWanted() {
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
		q.take(&kvraftv1.PipelineResponse{Tag: 1, Error: refusal})
		for range 20 {
			put(timeout)
		}
		if size := len(q.gather(true)); size != expected {
			t.Errorf("a batch with a timeout of %v has %d calls, and not %d", timeout, size, expected)
		}
	}
}

func TestAbandonedCallIsDroppedWhileDisconnected(t *testing.T) {
	p := newPipeline(&nodes{})
	c := newCall(&kvraftv1.GetRequest{}, &kvraftv1.GetResponse{})
	p.batches.reads = []*call{c}
	p.giveUp(context.Background(), c)
	if p.batches.isWanted() {
		t.Error("it would wait for a node, and keep the call")
	}
}

func TestABatchThatWaitsForACellDelaysNoOtherCall(t *testing.T) {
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
	q.take(&kvraftv1.PipelineResponse{Tag: 1, Interim: true, Positions: []uint32{1}, Results: []*kvraftv1.WriteResult{applied}})
	if served.result != applied || waiting.isGone {
		t.Error("only the served call has to end")
	}
	if sent := said(t, q.next(false)); sent != "3 from 1: c" {
		t.Errorf("%q is sent", sent)
	}
	down := &kvraftv1.PipelineError{Code: int32(codes.Unavailable), Reason: string(NoLeader)}
	failed := &kvraftv1.WriteResult{Result: &kvraftv1.WriteResult_Error{Error: down}}
	q.take(&kvraftv1.PipelineResponse{Tag: 1, Results: []*kvraftv1.WriteResult{failed, applied}})
	if served.err != nil || waiting.err == nil || !waiting.err.MaybeApplied {
		t.Error(served.err, waiting.err)
	}
}

// said returns what a node reads: number, first unacknowledged one, and keys.
func said(t *testing.T, request *kvraftv1.PipelineRequest) string {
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
