package main

import (
	"context"
	"fmt"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
)

const stream = "mailboxes"

// ConnectJetStream sends to one stream of three replicas with a subject for each mailbox: JetStream's cheapest form, and
// the one its users choose for many small queues. Each message has an ID, so that a retry is stored once.
func connectJetStream(ctx context.Context, w work) (target, error) {
	if w.operation != "send" {
		return target{}, unserved(w.operation)
	}
	leader, js, err := leaderOfStream(ctx, w.endpoints)
	if err != nil {
		return target{}, err
	}
	over := func(js jetstream.JetStream) call {
		return func(ctx context.Context, number uint64) error {
			_, err := js.Publish(ctx, subjectOf(number%w.mailboxes), w.value, jetstream.WithMsgID(w.messageID(number)))
			return err
		}
	}
	return target{leader: leader, call: over(js), reconnect: func(context.Context) (call, error) {
		js, err := dialJetStream(w.endpoints[leader])
		return over(js), err
	}}, nil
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
