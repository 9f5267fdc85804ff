package main

import (
	"context"
	"errors"

	"github.com/redis/go-redis/v9"
)

// ConnectRedis increments a key at the primary, which is the first endpoint. Each call waits until the primary and
// one replica have fsynced it, in the same round trip.
func connectRedis(_ context.Context, w work) (target, error) {
	if w.operation != "increment" {
		return target{}, unserved(w.operation)
	}
	client := redis.NewClient(&redis.Options{Addr: w.endpoints[0], PoolSize: w.callers, ReadTimeout: patience})
	increment := func(ctx context.Context, _ uint64) error {
		commands := client.Pipeline()
		commands.Incr(ctx, counterKey)
		synced := commands.Do(ctx, "WAITAOF", 1, 1, patience.Milliseconds()/2)
		if _, err := commands.Exec(ctx); err != nil {
			return err
		}
		counts, err := synced.Int64Slice()
		if err == nil && (counts[0] < 1 || counts[1] < 1) {
			err = errors.New("no majority has fsynced the increment")
		}
		return err
	}
	// The pool already has a connection for each caller.
	return target{call: increment, reconnect: func(context.Context) (call, error) { return increment, nil }}, nil
}
