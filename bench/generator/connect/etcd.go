package connect

import (
	"context"
	"errors"

	clientv3 "go.etcd.io/etcd/client/v3"
)

// EtcdLeader returns the index of the leader in the endpoints, and a client that calls only it.
func EtcdLeader(ctx context.Context, endpoints []string) (int, *clientv3.Client, error) {
	client, err := clientv3.New(clientv3.Config{Endpoints: endpoints})
	if err != nil {
		return 0, nil, err
	}
	leader := -1
	for position, endpoint := range endpoints {
		status, err := client.Status(ctx, endpoint)
		if err != nil {
			return 0, nil, err
		}
		if status.Leader == status.Header.MemberId {
			leader = position
		}
	}
	if leader < 0 {
		return 0, nil, errors.New("nobody leads")
	}
	client.SetEndpoints(endpoints[leader])
	return leader, client, nil
}
