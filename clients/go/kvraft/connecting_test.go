package kvraft

import (
	"context"
	"net"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/connectivity"

	kvraftv1 "kvraft.dev/go/kvraft/v1"
)

type emptyStatus struct {
	kvraftv1.UnimplementedClusterServiceServer
}

func (emptyStatus) Status(context.Context, *kvraftv1.StatusRequest) (*kvraftv1.StatusResponse, error) {
	return &kvraftv1.StatusResponse{}, nil
}

// delayedClient returns a client of one node that has several addresses, each with its own connection delay.
func delayedClient(t *testing.T, endpoints []string, delays map[string]time.Duration) *Client {
	node := grpc.NewServer()
	kvraftv1.RegisterClusterServiceServer(node, emptyStatus{})
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	go func() { _ = node.Serve(listener) }()
	t.Cleanup(node.Stop)
	dialer := grpc.WithContextDialer(func(ctx context.Context, address string) (net.Conn, error) {
		select {
		case <-time.After(delays[address]):
			return net.Dial("tcp", listener.Addr().String())
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	})
	client, err := New(Config{Endpoints: endpoints, Timeout: 20 * time.Second, Options: []grpc.DialOption{dialer}})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { client.Close() })
	return client
}

func TestHighLatencyNodeIsReached(t *testing.T) {
	t.Parallel()
	client := delayedClient(t, []string{"127.0.0.1:1"}, map[string]time.Duration{"127.0.0.1:1": 1500 * time.Millisecond})
	if _, err := kvraftv1.NewClusterServiceClient(client).Status(t.Context(), &kvraftv1.StatusRequest{}); err != nil {
		t.Fatal(err)
	}
}

func TestFailoverDoesNotWaitForTheHandshakeTimeout(t *testing.T) {
	t.Parallel()
	client := delayedClient(t, []string{"127.0.0.1:1", "127.0.0.1:2"}, map[string]time.Duration{"127.0.0.1:1": time.Hour})
	if _, err := kvraftv1.NewClusterServiceClient(client).Status(t.Context(), &kvraftv1.StatusRequest{}); err != nil {
		t.Fatal(err)
	}
	if state := client.nodes.endpoints[0].conn.GetState(); state != connectivity.Connecting {
		t.Errorf("the unresponsive node's connection is %v", state)
	}
}
