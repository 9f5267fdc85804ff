package main

import (
	"context"

	"github.com/redis/go-redis/v9"

	"kvraft.dev/bench/generator/connect"
)

// ConnectRedis increments a key at the primary.
func connectRedis(_ context.Context, w work) (target, error) {
	if w.operation != "increment" {
		return target{}, unserved(w.operation)
	}
	client := connect.RedisPrimary(w.endpoints, w.callers)
	increment := func(ctx context.Context, _ uint64) error {
		return connect.WriteDurably(ctx, client, func(commands redis.Pipeliner) { commands.Incr(ctx, counterKey) })
	}
	// The pool already has a connection for each caller.
	return target{call: increment, reconnect: func(context.Context) (call, error) { return increment, nil }}, nil
}
