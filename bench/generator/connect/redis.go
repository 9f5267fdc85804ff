package connect

import (
	"context"
	"errors"
	"time"

	"github.com/redis/go-redis/v9"
)

const fsyncTimeout = 10 * time.Second

// RedisPrimary returns a client of the first endpoint, with a connection for each caller.
func RedisPrimary(endpoints []string, callers int) *redis.Client {
	return redis.NewClient(&redis.Options{Addr: endpoints[0], PoolSize: callers, ReadTimeout: 3 * fsyncTimeout})
}

// WriteDurably sends the commands that write adds, and waits until the primary and one replica have fsynced them, in
// the same round trip.
func WriteDurably(ctx context.Context, client *redis.Client, write func(redis.Pipeliner)) error {
	commands := client.Pipeline()
	write(commands)
	// A replica that gets the request for an acknowledgement together with the write responds before its fsync, and
	// then only once a second. After WAIT, WAITAOF sends a second request.
	commands.Do(ctx, "WAIT", 1, fsyncTimeout.Milliseconds())
	synced := commands.Do(ctx, "WAITAOF", 1, 1, fsyncTimeout.Milliseconds())
	if _, err := commands.Exec(ctx); err != nil {
		return err
	}
	counts, err := synced.Int64Slice()
	if err == nil && (counts[0] < 1 || counts[1] < 1) {
		err = errors.New("no majority has fsynced the write")
	}
	return err
}
