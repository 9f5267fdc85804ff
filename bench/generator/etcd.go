package main

import (
	"context"

	clientv3 "go.etcd.io/etcd/client/v3"

	"kvraft.dev/bench/generator/connect"
)

// ConnectEtcd calls the leader, which spares the detour that other nodes make.
func connectEtcd(ctx context.Context, w work) (target, error) {
	leader, client, err := connect.EtcdLeader(ctx, w.endpoints)
	if err != nil {
		return target{}, err
	}
	first, err := overEtcd(client, w)
	return target{leader: leader, call: first, reconnect: func(context.Context) (call, error) {
		client, err := clientv3.New(clientv3.Config{Endpoints: w.endpoints[leader : leader+1]})
		if err != nil {
			return nil, err
		}
		return overEtcd(client, w)
	}}, err
}

func overEtcd(client *clientv3.Client, w work) (call, error) {
	value := string(w.value)
	switch w.operation {
	case "login", "resume":
		return w.etcdSessions(client)
	case "put":
		return func(ctx context.Context, number uint64) error {
			_, err := client.Put(ctx, keyOf(number), value)
			return err
		}, nil
	case "get":
		return func(ctx context.Context, number uint64) error {
			response, err := client.Get(ctx, keyOf(number))
			if err == nil && len(response.Kvs) == 0 {
				err = errNoValue
			}
			return err
		}, nil
	}
	return nil, unserved(w.operation)
}
