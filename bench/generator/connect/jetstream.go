package connect

import (
	"context"
	"fmt"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
)

// DialJetStream connects to one node.
func DialJetStream(endpoint string) (jetstream.JetStream, error) {
	connection, err := nats.Connect("nats://" + endpoint)
	if err != nil {
		return nil, err
	}
	return jetstream.New(connection)
}

// LeaderOfStream makes the stream, unless it is there, and connects to the node that leads it, which is quicker than to
// another, and than to several.
func LeaderOfStream(ctx context.Context, endpoints []string, name, subjects string) (int, jetstream.JetStream, error) {
	streams := make(map[string]jetstream.JetStream)
	positions := make(map[string]int)
	for position, endpoint := range endpoints {
		js, err := DialJetStream(endpoint)
		if err != nil {
			return 0, nil, err
		}
		streams[js.Conn().ConnectedServerName()] = js
		positions[js.Conn().ConnectedServerName()] = position
	}
	config := jetstream.StreamConfig{
		Name: name, Subjects: []string{subjects}, Replicas: len(endpoints), Storage: jetstream.FileStorage,
	}
	for ctx.Err() == nil {
		for server, js := range streams {
			// Nodes that have just begun have elected nobody yet, and do not answer.
			patience, cancel := context.WithTimeout(ctx, time.Second)
			made, err := js.CreateOrUpdateStream(patience, config)
			cancel()
			if err == nil && made.CachedInfo().Cluster.Leader == server {
				return positions[server], js, nil
			}
		}
	}
	return 0, nil, fmt.Errorf("the stream has no leader: %w", ctx.Err())
}
