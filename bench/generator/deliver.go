package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"sync"
	"sync/atomic"
	"time"
)

// Window is the maximum number of unacknowledged messages per mailbox.
const window = 100

var errWrongMessage = errors.New("the message arrived in the wrong mailbox or with a different payload")

// Deliveries matches received messages with their senders. A "deliver" operation is complete when the system has
// confirmed both the send and the recipient's acknowledgement, so no backlog can build up and a lost message fails
// its operation.
type deliveries struct {
	work
	// Concurrent requests during the setup.
	setupCallers int
	// Message ID to *expected, for messages that have not been received yet.
	pending sync.Map
}

type expected struct {
	mailbox uint64
	done    chan error
}

// Call returns the operation for a way to send.
func (d *deliveries) call(send call) call {
	return func(ctx context.Context, number uint64) error {
		id, message := d.messageID(number), &expected{number % d.mailboxes, make(chan error, 1)}
		d.pending.Store(id, message)
		if err := send(ctx, number); err != nil {
			return err
		}
		select {
		case err := <-message.done:
			return err
		case <-ctx.Done():
			return fmt.Errorf("message %s was sent, but not received and acknowledged: %w", id, ctx.Err())
		}
	}
}

// Receive acknowledges a message without blocking its consumer. A redelivery is acknowledged but not counted.
func (d *deliveries) receive(mailbox uint64, id string, payload []byte, acknowledge func(context.Context) error) {
	found, isFirst := d.pending.LoadAndDelete(id)
	go func() {
		ctx, cancel := context.WithTimeout(context.Background(), patience)
		defer cancel()
		err := acknowledge(ctx)
		if !isFirst {
			return
		}
		message := found.(*expected)
		if message.mailbox != mailbox || !bytes.Equal(payload, d.value) {
			err = errWrongMessage
		}
		message.done <- err
	}()
}

// CreateConsumers calls create for each mailbox.
func (d *deliveries) createConsumers(ctx context.Context, create call) error {
	return d.forEachMailbox(ctx, "consumers were created", create)
}

// Prime delivers one message to each mailbox, so that the measurement excludes the cost of first use.
func (d *deliveries) prime(ctx context.Context, send call) error {
	deliver := d.call(send)
	return d.forEachMailbox(ctx, "mailboxes completed a first delivery", func(ctx context.Context, mailbox uint64) error {
		return deliver(ctx, d.mailboxes<<32+mailbox) // a number that the load does not reach
	})
}

// Incomplete reports that the setup exceeded its time limit. This is a result, not a malfunction of the generator.
type incomplete struct{ error }

func (d *deliveries) forEachMailbox(ctx context.Context, outcome string, step call) error {
	limited := ctx
	ctx, abort := context.WithCancelCause(ctx)
	defer abort(nil)
	var next, finished atomic.Uint64
	var workers sync.WaitGroup
	for range d.setupCallers {
		workers.Go(func() {
			for mailbox := next.Add(1) - 1; mailbox < d.mailboxes && ctx.Err() == nil; mailbox = next.Add(1) - 1 {
				if err := step(ctx, mailbox); err != nil {
					abort(err)
					return
				}
				finished.Add(1)
			}
		})
	}
	workers.Wait()
	if finished.Load() == d.mailboxes {
		return nil
	}
	// A server can report the deadline before the local timer fires.
	if deadline, _ := limited.Deadline(); time.Until(deadline) < time.Second/10 {
		return incomplete{fmt.Errorf("%d of %d %s within %g s", finished.Load(), d.mailboxes, outcome, *setup)}
	}
	return fmt.Errorf("after %d of %d %s: %w", finished.Load(), d.mailboxes, outcome, context.Cause(ctx))
}

// AwaitEmpty returns the number of unacknowledged messages once it is 0, or after a time limit.
func awaitEmpty(count func(context.Context) (uint64, error)) (uint64, error) {
	ctx, cancel := context.WithTimeout(context.Background(), 2*patience)
	defer cancel()
	for end := time.Now().Add(patience / 4); ; time.Sleep(time.Second / 10) {
		left, err := count(ctx)
		if err != nil || left == 0 {
			return 0, err
		}
		if time.Now().After(end) {
			fmt.Fprintln(os.Stderr, "unacknowledged messages after the load:", left)
			return left, nil
		}
	}
}
