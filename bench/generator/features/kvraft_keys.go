package main

import (
	"context"
	"fmt"
	"io"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/types/known/durationpb"

	pb "kvraft.dev/go/kvraft/v1"
)

// PageMax is kvraft's limit on the entries of a page, and on the members that one call adds.
const pageMax = 1_000

// Generated calls kvraft with the generated clients.
type generated struct {
	kv       pb.KvServiceClient
	leases   pb.LeaseServiceClient
	sessions pb.SessionServiceClient
	contacts pb.ContactServiceClient
	messages pb.MessageServiceClient
	groups   pb.GroupServiceClient
	archive  pb.HistoryServiceClient
	media    pb.MediaServiceClient
}

func (s *setup) kvraftLeader() string {
	return s.endpoints[must(s.security.FindLeader(ctx, s.endpoints))]
}

func newGenerated(s *setup) any { return generatedOn(must(s.security.Dial(s.kvraftLeader()))) }

func generatedOn(connection grpc.ClientConnInterface) generated {
	return generated{
		kv:       pb.NewKvServiceClient(connection),
		leases:   pb.NewLeaseServiceClient(connection),
		sessions: pb.NewSessionServiceClient(connection),
		contacts: pb.NewContactServiceClient(connection),
		messages: pb.NewMessageServiceClient(connection),
		groups:   pb.NewGroupServiceClient(connection),
		archive:  pb.NewHistoryServiceClient(connection),
		media:    pb.NewMediaServiceClient(connection),
	}
}

func withPrefix(prefix string) *pb.KeyRange { return &pb.KeyRange{Prefix: []byte(prefix)} }

// SumOf adds up the sizes of a stream's responses.
func sumOf[R any](stream grpc.ServerStreamingClient[R], size func(*R) int) (sum int) {
	for {
		response, err := stream.Recv()
		if err == io.EOF {
			return sum
		}
		check(err)
		sum += size(response)
	}
}

func (g generated) put(key, value string) {
	must(g.kv.Put(ctx, &pb.PutRequest{Key: []byte(key), Value: []byte(value)}))
}

func (g generated) get(key string) int {
	return len(must(g.kv.Get(ctx, &pb.GetRequest{Key: []byte(key)})).GetKv().GetValue())
}

func (g generated) revision() int64 {
	return int64(must(g.kv.Get(ctx, &pb.GetRequest{Key: []byte("key")})).Header.Revision)
}

func (g generated) compareAndSet(key string, revision int64, value string) int64 {
	response := must(g.kv.CompareAndSet(ctx, &pb.CompareAndSetRequest{
		Key:              []byte(key),
		ExpectedRevision: uint64(revision),
		Update:           &pb.CompareAndSetRequest_Value{Value: []byte(value)},
	}))
	expect("success", response.Succeeded, true)
	return int64(response.Header.Revision)
}

func (g generated) putIfExists(guard string, keys []string, value string) {
	request := &pb.TxnRequest{Compares: []*pb.Compare{{
		Target:   &pb.Compare_Key{Key: []byte(guard)},
		Relation: pb.Compare_RELATION_GREATER,
		Operand:  &pb.Compare_Version{Version: 0},
	}}}
	for _, key := range keys {
		put := &pb.PutRequest{Key: []byte(key), Value: []byte(value)}
		request.Success = append(request.Success, &pb.TxnOperation{Operation: &pb.TxnOperation_Put{Put: put}})
	}
	expect("success", must(g.kv.Txn(ctx, request)).Succeeded, true)
}

func (g generated) batch(keys []string, value string) {
	request := &pb.BatchWriteRequest{}
	for _, key := range keys {
		put := &pb.PutOperation{Key: []byte(key), Value: []byte(value)}
		request.Operations = append(request.Operations, &pb.WriteOperation{Operation: &pb.WriteOperation_Put{Put: put}})
	}
	must(g.kv.BatchWrite(ctx, request))
}

func (g generated) deleteRange(prefix string) (deleted int) {
	for {
		response := must(g.kv.DeleteRange(ctx, &pb.DeleteRangeRequest{Range: withPrefix(prefix)}))
		if deleted += int(response.Deleted); !response.More {
			return deleted
		}
	}
}

func (g generated) readPages(request *pb.RangeRequest) (keys int) {
	request.PageSize = pageMax
	for {
		response := must(g.kv.Range(ctx, request))
		keys += len(response.Kvs)
		if request.PageToken = response.NextPageToken; request.PageToken == "" {
			return keys
		}
	}
}

func (g generated) list(prefix string) int {
	return g.readPages(&pb.RangeRequest{Range: withPrefix(prefix)})
}

func (g generated) stream(prefix string) int {
	stream := must(g.kv.StreamRange(ctx, &pb.StreamRangeRequest{Range: withPrefix(prefix)}))
	return sumOf(stream, func(response *pb.StreamRangeResponse) int { return len(response.Kvs) })
}

func (g generated) count(prefix string) int {
	return int(must(g.kv.Range(ctx, &pb.RangeRequest{Range: withPrefix(prefix), CountOnly: true})).Count)
}

func (g generated) page(prefix string, limit int) int {
	return len(must(g.kv.Range(ctx, &pb.RangeRequest{Range: withPrefix(prefix), PageSize: uint32(limit)})).Kvs)
}

func (g generated) putOwned(owner, key, value string) {
	must(g.kv.Put(ctx, &pb.PutRequest{Owner: &owner, Key: []byte(key), Value: []byte(value)}))
}

func (g generated) listOwned(owner string) int {
	return g.readPages(&pb.RangeRequest{Owner: &owner, Range: &pb.KeyRange{}})
}

func (g generated) watch(ctx context.Context, prefix string, watches int, from int64, events tally) {
	stream := must(g.kv.Watch(ctx))
	countInBackground(ctx, events, func() (int, error) {
		response, err := stream.Recv()
		if canceled := response.GetCanceled(); canceled != nil {
			err = fmt.Errorf("the watch was canceled: %v", canceled)
		}
		return len(response.GetEvents()), err
	})
	for number := range watches {
		create := &pb.WatchCreate{WatchId: uint64(1 + number), Range: withPrefix(prefix), StartRevision: uint64(from)}
		check(stream.Send(&pb.WatchRequest{Request: &pb.WatchRequest_Create{Create: create}}))
	}
}

func (g generated) grant() int64 {
	return int64(must(g.leases.GrantLease(ctx, &pb.GrantLeaseRequest{TtlMs: uint64(ttl.Milliseconds())})).Lease.LeaseId)
}

func (g generated) revoke(lease int64) {
	must(g.leases.RevokeLease(ctx, &pb.RevokeLeaseRequest{LeaseId: uint64(lease)}))
}

func (g generated) keepAlive(lease int64) time.Duration {
	response := must(g.leases.KeepAliveLease(ctx, &pb.KeepAliveLeaseRequest{LeaseId: uint64(lease)}))
	return time.Duration(response.TtlMs) * time.Millisecond
}

func (g generated) putExpiring(key, value string) {
	must(g.kv.Put(ctx, &pb.PutRequest{Key: []byte(key), Value: []byte(value), Ttl: durationpb.New(ttl)}))
}

func (g generated) touch(key string) int {
	return len(must(g.kv.Touch(ctx, &pb.TouchRequest{Key: []byte(key), Ttl: durationpb.New(ttl)})).GetKv().GetValue())
}

func (g generated) increment(key string) int64 {
	return must(g.kv.Increment(ctx, &pb.IncrementRequest{Key: []byte(key)})).Value
}
