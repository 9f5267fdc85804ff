package main

import (
	"context"
	"fmt"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"kvraft.dev/bench/generator/internal/consumers"
)

const stream = "mailboxes"

// ConnectJetStream sends to one stream of three replicas with a subject for each mailbox: JetStream's cheapest form, and
// the one its users choose for many small queues.
func connectJetStream(ctx context.Context, w work) (target, error) {
	if w.operation != "send" {
		return target{}, unserved(w.operation)
	}
	return toStream(ctx, w, func(uint64) []jetstream.PublishOpt { return nil })
}

// ConnectJetStreamWithIDs gives each message an id, so that one that is sent again within two minutes is stored once.
func connectJetStreamWithIDs(ctx context.Context, w work) (target, error) {
	if w.operation != "send" && w.operation != "deliver" {
		return target{}, unserved(w.operation)
	}
	to, err := toStream(ctx, w, func(number uint64) []jetstream.PublishOpt {
		return []jetstream.PublishOpt{jetstream.WithMsgID(w.messageID(number))}
	})
	if err != nil || w.operation == "send" {
		return to, err
	}
	return withConsumers(ctx, w, to)
}

func toStream(ctx context.Context, w work, options func(uint64) []jetstream.PublishOpt) (target, error) {
	leader, js, err := leaderOfStream(ctx, w.endpoints)
	if err != nil {
		return target{}, err
	}
	over := func(js jetstream.JetStream) call {
		return func(ctx context.Context, number uint64) error {
			_, err := js.Publish(ctx, subjectOf(number%w.mailboxes), w.value, options(number)...)
			return err
		}
	}
	return target{leader: leader, call: over(js), reconnect: func(context.Context) (call, error) {
		js, err := dialJetStream(w.endpoints[leader])
		return over(js), err
	}}, nil
}

// WithConsumers receives through one durable pull consumer per mailbox, replicated like the stream, on one more
// connection. The stream keeps acknowledged messages, which spares JetStream the deletion that kvraft performs.
func withConsumers(ctx context.Context, w work, sender target) (target, error) {
	js, err := dialJetStream(w.endpoints[sender.leader])
	if err != nil {
		return target{}, err
	}
	mailboxes, err := js.Stream(ctx, stream)
	if err != nil {
		return target{}, err
	}
	d := &deliveries{work: w, setupCallers: 64}
	subscribe := func(ctx context.Context, mailbox uint64) error {
		consumer, err := createConsumer(ctx, js, mailbox)
		if err != nil {
			return err
		}
		return consumers.Consume(consumer, func(message jetstream.Msg) {
			d.receive(mailbox, message.Headers().Get(jetstream.MsgIDHeader), message.Data(), message.DoubleAck)
		})
	}
	if err := d.createConsumers(ctx, subscribe); err != nil {
		return target{}, err
	}
	unacknowledged := func(ctx context.Context) (left uint64, err error) {
		listing := mailboxes.ListConsumers(ctx)
		for consumer := range listing.Info() {
			left += consumer.NumPending + uint64(consumer.NumAckPending)
		}
		return left, listing.Err()
	}
	to := target{leader: sender.leader, call: d.call(sender.call), unacknowledged: unacknowledged}
	return to, d.prime(ctx, sender.call)
}

func createConsumer(ctx context.Context, js jetstream.JetStream, mailbox uint64) (jetstream.Consumer, error) {
	config := jetstream.ConsumerConfig{
		Durable:       fmt.Sprintf("user%d", mailbox),
		FilterSubject: subjectOf(mailbox),
		AckPolicy:     jetstream.AckExplicitPolicy,
		MaxAckPending: window,
	}
	return consumers.Create(ctx, js, stream, config)
}

func subjectOf(mailbox uint64) string {
	return fmt.Sprintf("mailbox.%d", mailbox)
}

func dialJetStream(endpoint string) (jetstream.JetStream, error) {
	connection, err := nats.Connect("nats://" + endpoint)
	if err != nil {
		return nil, err
	}
	return jetstream.New(connection)
}

// LeaderOfStream makes the stream, unless it is there, and connects to the node that leads it, which is quicker than to
// another, and than to several.
func leaderOfStream(ctx context.Context, endpoints []string) (int, jetstream.JetStream, error) {
	streams := make(map[string]jetstream.JetStream)
	positions := make(map[string]int)
	for position, endpoint := range endpoints {
		js, err := dialJetStream(endpoint)
		if err != nil {
			return 0, nil, err
		}
		streams[js.Conn().ConnectedServerName()] = js
		positions[js.Conn().ConnectedServerName()] = position
	}
	config := jetstream.StreamConfig{
		Name: stream, Subjects: []string{"mailbox.*"}, Replicas: len(endpoints), Storage: jetstream.FileStorage,
		MaxConsumers: 1_000_000, // the server allows 1,000 by default
	}
	for ctx.Err() == nil {
		for name, js := range streams {
			// Nodes that have just begun have elected nobody yet, and do not answer.
			patience, cancel := context.WithTimeout(ctx, time.Second)
			made, err := js.CreateOrUpdateStream(patience, config)
			cancel()
			if err == nil && made.CachedInfo().Cluster.Leader == name {
				return positions[name], js, nil
			}
		}
	}
	return 0, nil, fmt.Errorf("the stream has no leader: %w", ctx.Err())
}
