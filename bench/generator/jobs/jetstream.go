package main

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
)

// jetStreamQueue is a work queue with one durable pull consumer. Its workers do not wait for their acknowledgements.
type jetStreamQueue struct {
	load
	js       jetstream.JetStream
	stream   jetstream.Stream
	consumer jetstream.Consumer
}

func openJetStream(ctx context.Context, l load) (queue, error) {
	connection, err := nats.Connect("nats://" + strings.Join(l.endpoints, ",nats://"))
	if err != nil {
		return nil, err
	}
	q := &jetStreamQueue{load: l}
	if q.js, err = jetstream.New(connection); err != nil {
		return nil, err
	}
	// Nodes that have just started do not respond until they have elected a leader.
	for err = q.create(ctx); err != nil; err = q.create(ctx) {
		if ctx.Err() != nil {
			return nil, fmt.Errorf("cannot create the stream: %w", err)
		}
		time.Sleep(100 * time.Millisecond)
	}
	return q, nil
}

func (q *jetStreamQueue) create(ctx context.Context) (err error) {
	ctx, cancel := context.WithTimeout(ctx, 3*time.Second)
	defer cancel()
	q.stream, err = q.js.CreateOrUpdateStream(ctx, jetstream.StreamConfig{
		Name:      q.name,
		Subjects:  []string{q.name},
		Replicas:  len(q.endpoints),
		Storage:   jetstream.FileStorage,
		Retention: jetstream.WorkQueuePolicy,
	})
	if err == nil {
		q.consumer, err = q.stream.CreateOrUpdateConsumer(ctx, jetstream.ConsumerConfig{
			Durable: "workers", AckPolicy: jetstream.AckExplicitPolicy, AckWait: q.lease, MaxAckPending: -1,
		})
	}
	return err
}

func (q *jetStreamQueue) send(ctx context.Context, id string, payload []byte) error {
	_, err := q.js.Publish(ctx, q.name, payload, jetstream.WithMsgID(id))
	return err
}

// work uses Messages, which the library's manual advises for work queues instead of Fetch.
func (q *jetStreamQueue) work(_ context.Context, run func() bool) error {
	jobs, err := q.consumer.Messages(jetstream.PullMaxMessages(q.batch))
	if err != nil {
		return err
	}
	defer jobs.Stop()
	for {
		job, err := jobs.Next()
		if err != nil || !run() {
			return err
		}
		if err := job.Ack(); err != nil {
			return err
		}
	}
}

func (q *jetStreamQueue) isEmpty(ctx context.Context) (bool, error) {
	info, err := q.stream.Info(ctx)
	return err == nil && info.State.Msgs == 0, err
}
