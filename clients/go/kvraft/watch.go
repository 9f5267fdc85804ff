package kvraft

import (
	"context"
	"fmt"
	"iter"
	"time"

	"google.golang.org/grpc/codes"

	kvraftv1 "kvraft.dev/go/kvraft/v1"
)

const (
	watchSilence    = 30 * time.Second // a node sends a progress notification every 20 seconds
	watchLeaderless = time.Second      // the silence allowed for a node without a leader
)

// Revision holds one revision's changes to the watched keys, in order.
type Revision struct {
	// Number is the revision. To resume a watch, set StartRevision to Number + 1.
	Number uint64
	Events []*kvraftv1.Event
}

// Watch yields each revision that changes the given keys once, in order, across failover. Without
// StartRevision, it starts at the next change.
//
// It ends with an error when the context is done, no node has the required history (Compacted), or no node is
// available within Config.Timeout.
func (c *Client) Watch(ctx context.Context, create *kvraftv1.WatchCreate) iter.Seq2[*Revision, error] {
	return func(yield func(*Revision, error) bool) {
		w := watch{create: create, next: create.StartRevision, yield: yield}
		backOff, compacted := c.nodes.newBackoff(), map[*node]bool{}
		deadline := time.Now().Add(c.nodes.timeout)
		for !w.isOver {
			at := c.nodes.current()
			err := w.follow(ctx, c.nodes, at)
			if w.isOver {
				return
			}
			if w.hasServed {
				deadline, backOff, w.hasServed = time.Now().Add(c.nodes.timeout), c.nodes.newBackoff(), false
				clear(compacted)
			}
			if err.Reason == Compacted {
				compacted[at] = true
			}
			if ctx.Err() == nil {
				c.nodes.failOver(at)
				isFinal := !err.isRetryable() || time.Now().After(deadline) || len(compacted) == len(c.nodes.endpoints)
				if !isFinal && backOff(ctx) {
					continue
				}
			}
			if ctx.Err() != nil {
				err = contextError(ctx, nil, false)
			}
			yield(nil, err)
			return
		}
	}
}

// watch holds the progress of a Watch across streams.
type watch struct {
	create    *kvraftv1.WatchCreate
	next      uint64 // the first revision not yet yielded; 0 starts at the next change
	yield     func(*Revision, error) bool
	isOver    bool // the caller has stopped iterating
	hasServed bool // whether a node that has a leader has responded
}

// follow yields revisions from one node until its stream fails or the caller stops.
func (w *watch) follow(ctx context.Context, nodes *nodes, at *node) *Error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer nodes.onStall(at, cancel)()
	silence := time.AfterFunc(watchSilence, cancel)
	defer silence.Stop()
	stream, err := kvraftv1.NewKvServiceClient(at.conn).Watch(ctx)
	if err != nil {
		return rpcError(err, at.address, false)
	}
	request := &kvraftv1.WatchCreate{
		WatchId: 1, Range: w.create.Range, StartRevision: w.next, ProgressNotify: true,
		Previous: w.create.Previous, Exclude: w.create.Exclude,
	}
	// If Send fails, Recv reports the cause.
	_ = stream.Send(&kvraftv1.WatchRequest{Request: &kvraftv1.WatchRequest_Create{Create: request}})
	var part []*kvraftv1.Event // the events of an incomplete revision
	for {
		response, err := stream.Recv()
		if err != nil {
			return readError(err, at.address)
		}
		if response.Canceled != nil {
			return watchError(response.Canceled, at.address)
		}
		if response.Header.LeaderId != 0 {
			silence.Reset(watchSilence)
			w.hasServed = true
		} else {
			silence.Reset(watchLeaderless)
		}
		if response.Created && w.next == 0 {
			w.next = response.Header.Revision + 1
		}
		for _, event := range response.Events {
			if len(part) > 0 && part[0].Kv.ModRevision != event.Kv.ModRevision {
				if part = w.emit(part); w.isOver {
					return nil
				}
			}
			part = append(part, event)
		}
		if !response.Fragment {
			if len(part) > 0 {
				if part = w.emit(part); w.isOver {
					return nil
				}
			}
			w.next = max(w.next, response.Header.Revision+1) // a lagging node reports a lower revision
		}
	}
}

// emit yields one complete revision.
func (w *watch) emit(events []*kvraftv1.Event) []*kvraftv1.Event {
	revision := events[0].Kv.ModRevision
	w.next = revision + 1
	w.isOver = !w.yield(&Revision{revision, events}, nil)
	return nil
}

func watchError(canceled *kvraftv1.WatchCanceled, address string) *Error {
	message := fmt.Sprintf("%s: %s", address, canceled.Message)
	if Reason(canceled.Reason) == Compacted {
		message += fmt.Sprintf("; the oldest available revision is %d", canceled.OldestRevision)
	}
	return itemError(int32(codes.Aborted), canceled.Reason, message, false)
}
