package main

import (
	"context"
	"fmt"

	"github.com/nats-io/nats.go/jetstream"

	"kvraft.dev/bench/generator/connect"
)

const stream = "mailboxes"

// ConnectJetStream sends to one stream of three replicas with a subject for each mailbox: JetStream's cheapest form, and
// the one its users choose for many small queues. Each message has an ID, so that a retry is stored once.
func connectJetStream(ctx context.Context, w work) (target, error) {
	if w.operation != "send" {
		return target{}, unserved(w.operation)
	}
	leader, js, err := connect.LeaderOfStream(ctx, w.endpoints, stream, "mailbox.*")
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
		js, err := connect.DialJetStream(w.endpoints[leader])
		return over(js), err
	}}, nil
}

func subjectOf(mailbox uint64) string {
	return fmt.Sprintf("mailbox.%d", mailbox)
}
