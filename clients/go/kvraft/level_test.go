package kvraft

import (
	"context"
	"errors"
	"net"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/types/known/durationpb"

	kvraftv1 "kvraft.dev/go/kvraft/v1"
)

// nodeAtLevel reports a feature level, and returns the owner of a Get as its value.
type nodeAtLevel struct {
	kvraftv1.UnimplementedClusterServiceServer
	kvraftv1.UnimplementedKvServiceServer
	level uint32
}

func (n *nodeAtLevel) Status(context.Context, *kvraftv1.StatusRequest) (*kvraftv1.StatusResponse, error) {
	return &kvraftv1.StatusResponse{FeatureLevel: n.level}, nil
}

func (n *nodeAtLevel) Get(_ context.Context, request *kvraftv1.GetRequest) (*kvraftv1.GetResponse, error) {
	return &kvraftv1.GetResponse{Kv: &kvraftv1.KeyValue{Value: []byte(request.GetOwner())}}, nil
}

func clientAtLevel(t *testing.T, level uint32) *Client {
	server, node := grpc.NewServer(), &nodeAtLevel{level: level}
	kvraftv1.RegisterClusterServiceServer(server, node)
	kvraftv1.RegisterKvServiceServer(server, node)
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	go func() { _ = server.Serve(listener) }()
	t.Cleanup(server.Stop)
	client, err := New(Config{Endpoints: []string{listener.Addr().String()}})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(client.Close)
	return client
}

func TestAGetKeepsItsOwner(t *testing.T) {
	response, err := clientAtLevel(t, keyLevel).KV.Get(t.Context(), &kvraftv1.GetRequest{Owner: new("ann")})
	if err != nil || string(response.Kv.Value) != "ann" {
		t.Fatal(response, err)
	}
}

func TestAnOlderNodeGetsNoFieldThatItWouldIgnore(t *testing.T) {
	client := clientAtLevel(t, keyLevel-1)
	keys, put := client.KV, &kvraftv1.PutRequest{Ttl: durationpb.New(time.Second)}
	_, ofRange := keys.DeleteRange(t.Context(), &kvraftv1.DeleteRangeRequest{Owner: new("ann")})
	_, ofStream := keys.StreamRange(t.Context(), &kvraftv1.StreamRangeRequest{Owner: new("ann")})
	_, ofTxn := keys.Txn(t.Context(), &kvraftv1.TxnRequest{
		Failure: []*kvraftv1.TxnOperation{{Operation: &kvraftv1.TxnOperation_Put{Put: put}}},
	})
	_, ofChannel := client.Groups.CreateGroup(t.Context(), &kvraftv1.CreateGroupRequest{Group: &kvraftv1.Group{Broadcast: true}})
	_, ofPurge := client.Messages.PurgeQueue(t.Context(), &kvraftv1.PurgeQueueRequest{BeforeSeq: 1, ThroughRevision: 1})
	_, ofQuotas := client.Admin.UpdateQuotas(t.Context(), &kvraftv1.UpdateQuotasRequest{EvictHistory: new(false)})
	for number, err := range []error{ofRange, ofStream, ofTxn, ofChannel, ofPurge, ofQuotas} {
		if !errors.Is(err, FeatureLevel) {
			t.Errorf("call %d ended with %v", number, err)
		}
	}
}
