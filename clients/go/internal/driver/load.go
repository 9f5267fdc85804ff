package main

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"

	kvraftv1 "kvraft.dev/go/kvraft/v1"
)

// load runs puts from many goroutines, and returns the number that succeeded.
func (r request) load(ctx context.Context) (object, error) {
	kv := client.KV
	if r.Plain {
		plaintext := grpc.WithTransportCredentials(insecure.NewCredentials())
		conn, err := grpc.NewClient(endpoints, plaintext, grpc.WithNoProxy())
		if err != nil {
			return nil, err
		}
		defer conn.Close()
		kv = kvraftv1.NewKvServiceClient(conn)
	}
	end := time.Now().Add(time.Duration(r.Seconds * float64(time.Second)))
	var puts atomic.Int64
	var callers sync.WaitGroup
	failed := make(chan error, r.Callers)
	for caller := range r.Callers {
		put := &kvraftv1.PutRequest{Key: fmt.Appendf(nil, "load %d", caller), Value: make([]byte, 256)}
		callers.Go(func() {
			for time.Now().Before(end) {
				_, err := kv.Put(ctx, put)
				switch {
				case err == nil:
					puts.Add(1)
				case r.Plain && status.Code(err) == codes.Unavailable: // too many concurrent streams: retry
				default:
					failed <- err
					return
				}
			}
		})
	}
	callers.Wait()
	close(failed)
	return object{"puts": puts.Load()}, <-failed
}
