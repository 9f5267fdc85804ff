package main

import (
	"context"
	"fmt"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/protobuf/types/known/durationpb"

	pb "kvraft.dev/go/kvraft/v1"
)

// The operations on web sessions: "login" creates one, and "resume" reads and renews one of 1,000.

const sessionTTL = 30 * time.Minute

func (w *work) sessionKey(number uint64) string {
	return fmt.Sprintf("session/%s/%d", w.run, number)
}

// OnSessions returns the call for the operation. For "resume", it creates the sessions first.
func (w *work) onSessions(login, resume call) (call, error) {
	if w.operation == "login" {
		return login, nil
	}
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	var logins sync.WaitGroup
	failures := make(chan error, keys)
	for first := range uint64(w.callers) {
		logins.Go(func() {
			for number := first; number < keys; number += uint64(w.callers) {
				if err := login(ctx, number); err != nil {
					failures <- err
				}
			}
		})
	}
	logins.Wait()
	close(failures)
	return func(ctx context.Context, number uint64) error { return resume(ctx, number%keys) }, <-failures
}

func (w *work) kvraftSessions(kv pb.KvServiceClient) (call, error) {
	ttl := durationpb.New(sessionTTL)
	login := func(ctx context.Context, number uint64) error {
		_, err := kv.Put(ctx, &pb.PutRequest{Key: []byte(w.sessionKey(number)), Value: w.value, Ttl: ttl})
		return err
	}
	resume := func(ctx context.Context, number uint64) error {
		response, err := kv.Touch(ctx, &pb.TouchRequest{Key: []byte(w.sessionKey(number)), Ttl: ttl})
		if err == nil && response.GetKv() == nil {
			err = errNoValue
		}
		return err
	}
	return w.onSessions(login, resume)
}

// EtcdSessions gives each session a lease. etcd renews it in the leader's memory, without a write.
func (w *work) etcdSessions(client *clientv3.Client) (call, error) {
	login := func(ctx context.Context, number uint64) error {
		lease, err := client.Grant(ctx, int64(sessionTTL.Seconds()))
		if err == nil {
			_, err = client.Put(ctx, w.sessionKey(number), string(w.value), clientv3.WithLease(lease.ID))
		}
		return err
	}
	resume := func(ctx context.Context, number uint64) error {
		response, err := client.Get(ctx, w.sessionKey(number))
		if err != nil {
			return err
		}
		if len(response.Kvs) == 0 {
			return errNoValue
		}
		_, err = client.KeepAliveOnce(ctx, clientv3.LeaseID(response.Kvs[0].Lease))
		return err
	}
	return w.onSessions(login, resume)
}
