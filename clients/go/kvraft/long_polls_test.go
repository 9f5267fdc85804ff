package kvraft

import (
	"context"
	"net"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/durationpb"

	kvraftv1 "kvraft.dev/go/kvraft/v1"
)

// slowPulls fails its first call, and records the wait and the timeout of the second.
type slowPulls struct {
	kvraftv1.UnimplementedMessageServiceServer
	calls      atomic.Int32
	wait, left atomic.Int64
}

func (p *slowPulls) PullMessages(
	ctx context.Context, request *kvraftv1.PullMessagesRequest,
) (*kvraftv1.PullMessagesResponse, error) {
	if p.calls.Add(1) == 1 {
		return nil, status.Error(codes.Unavailable, "stopping")
	}
	deadline, _ := ctx.Deadline()
	p.wait.Store(int64(request.Wait.AsDuration()))
	p.left.Store(int64(time.Until(deadline)))
	return &kvraftv1.PullMessagesResponse{}, nil
}

func TestEachAttemptOfALongPollOutlastsItsWait(t *testing.T) {
	node, pulls, endpoints := grpc.NewServer(), &slowPulls{}, []string{}
	kvraftv1.RegisterMessageServiceServer(node, pulls)
	defer node.Stop()
	for range 2 {
		listener, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		endpoints = append(endpoints, listener.Addr().String())
		go func() { _ = node.Serve(listener) }()
	}
	client, err := New(Config{Endpoints: endpoints})
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	request := &kvraftv1.PullMessagesRequest{Wait: durationpb.New(20 * time.Second)}
	if _, err := client.Messages.PullMessages(t.Context(), request); err != nil {
		t.Fatal(err)
	}
	wait, left := time.Duration(pulls.wait.Load()), time.Duration(pulls.left.Load())
	if wait < 10*time.Second || wait >= 20*time.Second || left <= wait {
		t.Errorf("the retry has a wait of %v and a timeout of %v", wait, left)
	}
	if request.Wait.AsDuration() != 20*time.Second {
		t.Error("the caller's request has changed")
	}
}

// lostLeases fails its first call with an unknown outcome, and records the requests.
type lostLeases struct {
	kvraftv1.UnimplementedMessageServiceServer
	requests chan *kvraftv1.LeaseMessagesRequest
}

func (l *lostLeases) LeaseMessages(
	_ context.Context, request *kvraftv1.LeaseMessagesRequest,
) (*kvraftv1.LeaseMessagesResponse, error) {
	l.requests <- request
	if len(l.requests) == 1 {
		return nil, status.Error(codes.Unavailable, "the connection was reset")
	}
	return &kvraftv1.LeaseMessagesResponse{}, nil
}

func TestALeaseIsRetriedWithOneKeyAndTheRestOfItsWait(t *testing.T) {
	node, leases := grpc.NewServer(), &lostLeases{requests: make(chan *kvraftv1.LeaseMessagesRequest, 2)}
	kvraftv1.RegisterMessageServiceServer(node, leases)
	defer node.Stop()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	go func() { _ = node.Serve(listener) }()
	client, err := New(Config{Endpoints: []string{listener.Addr().String()}})
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	request := &kvraftv1.LeaseMessagesRequest{Wait: durationpb.New(20 * time.Second)}
	if _, err := client.Messages.LeaseMessages(t.Context(), request); err != nil {
		t.Fatal(err)
	}
	first, retry := <-leases.requests, <-leases.requests
	key := string(first.GetRequestId().GetIdempotencyKey())
	if key == "" || key != string(retry.GetRequestId().GetIdempotencyKey()) {
		t.Errorf("the attempts have the IDs %v and %v", first.RequestId, retry.RequestId)
	}
	if retry.Wait.AsDuration() >= 20*time.Second {
		t.Errorf("the retry has a wait of %v", retry.Wait.AsDuration())
	}
	if request.RequestId != nil {
		t.Error("the caller's request has changed")
	}
}

// hangingNode can hang once it has received a pull.
type hangingNode struct {
	hangs  bool
	isHung atomic.Bool
}

func (n *hangingNode) serve(_ any, stream grpc.ServerStream) error {
	method, _ := grpc.MethodFromServerStream(stream)
	if method == kvraftv1.ClusterService_Status_FullMethodName && !n.isHung.Load() {
		return stream.SendMsg(&kvraftv1.StatusResponse{Header: &kvraftv1.ResponseHeader{LeaderId: 1}})
	}
	if method == kvraftv1.LeaseService_GetLease_FullMethodName && !n.isHung.Load() {
		return stream.SendMsg(&kvraftv1.GetLeaseResponse{})
	}
	if n.hangs {
		n.isHung.Store(true)
		<-stream.Context().Done()
	}
	return stream.SendMsg(&kvraftv1.PullMessagesResponse{})
}

func TestLongPollFailsOverFromAHungNode(t *testing.T) {
	var endpoints []string
	for _, each := range []*hangingNode{{hangs: true}, {}} {
		listener, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		endpoints = append(endpoints, listener.Addr().String())
		node := grpc.NewServer(grpc.UnknownServiceHandler(each.serve))
		defer node.Stop()
		go func() { _ = node.Serve(listener) }()
	}
	client, err := New(Config{Endpoints: endpoints})
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	ctx, cancel := context.WithTimeout(t.Context(), 25*time.Second)
	defer cancel()
	request := &kvraftv1.PullMessagesRequest{Wait: durationpb.New(time.Minute)}
	if _, err := client.Messages.PullMessages(ctx, request); err != nil {
		t.Fatal(err)
	}
}
