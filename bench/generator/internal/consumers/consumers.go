// Package consumers creates and runs JetStream consumers on a busy cluster.
package consumers

import (
	"context"
	"errors"
	"fmt"
	"os"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
)

// Create creates or updates a consumer. It retries until the context ends, because a busy cluster drops or refuses
// requests.
func Create(
	ctx context.Context, js jetstream.JetStream, stream string, config jetstream.ConsumerConfig,
) (jetstream.Consumer, error) {
	for {
		attempt, cancel := context.WithTimeout(ctx, 10*time.Second)
		consumer, err := js.CreateOrUpdateConsumer(attempt, stream, config)
		cancel()
		if err == nil || ctx.Err() != nil {
			return consumer, err
		}
		time.Sleep(time.Second / 10)
	}
}

// Consume starts a consumer. A pull request can arrive before a new consumer is known to every node. It is then repeated
// promptly, because the client would wait 30 seconds for missed heartbeats.
func Consume(consumer jetstream.Consumer, handle jetstream.MessageHandler) error {
	_, err := consumer.Consume(handle, jetstream.ConsumeErrHandler(func(running jetstream.ConsumeContext, err error) {
		if !errors.Is(err, nats.ErrNoResponders) {
			return
		}
		time.AfterFunc(time.Second/10, func() {
			running.Stop()
			if err := Consume(consumer, handle); err != nil {
				fmt.Fprintln(os.Stderr, "restarting a consumer:", err)
			}
		})
	}))
	return err
}
