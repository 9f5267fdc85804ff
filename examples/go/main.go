// Sends messages from Ann to Bob using only generated stubs, once and in order despite node failures.
//
//	go run . 127.0.0.1:7001 127.0.0.1:7003 127.0.0.1:7005
//
// Every call is safe to retry: sends are deduplicated by message ID, and device registration and
// acknowledgement are idempotent.
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"sync/atomic"
	"time"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/durationpb"

	kvraftv1 "kvraft.dev/go/kvraft/v1"
)

const (
	messages    = 300
	patience    = 3 * time.Second
	attemptsMax = 50
	pause       = 100 * time.Millisecond
)

func main() {
	ctx := context.Background()
	cluster := connect(os.Args[1:])
	device := &kvraftv1.RegisterDeviceRequest{UserId: "bob", DeviceId: "phone"}
	if _, err := kvraftv1.NewSessionServiceClient(cluster).RegisterDevice(ctx, device); err != nil {
		log.Fatal(err)
	}
	service := kvraftv1.NewMessageServiceClient(cluster)
	written := make(chan error)
	go func() { written <- write(ctx, service, "ann", "bob") }()
	if err := read(ctx, service, "bob", "phone"); err != nil {
		log.Fatal(err)
	}
	if err := <-written; err != nil {
		log.Fatal(err)
	}
}

func write(ctx context.Context, service kvraftv1.MessageServiceClient, from, to string) error {
	for number := 1; number <= messages; number++ {
		request := &kvraftv1.SendMessageRequest{Message: &kvraftv1.Message{
			MessageId:   fmt.Sprint("message-", number),
			SenderId:    from,
			Destination: &kvraftv1.Message_UserId{UserId: to},
			ContentType: kvraftv1.ContentType_CONTENT_TYPE_TEXT,
			Payload:     fmt.Append(nil, "Hello ", number),
		}}
		if _, err := service.SendMessage(ctx, request); err != nil {
			return err
		}
		if number%100 == 0 { // simulate a retry after a lost response
			again, err := service.SendMessage(ctx, request)
			if err != nil {
				return err
			}
			fmt.Fprintln(os.Stderr, "sent again: duplicate =", again.Duplicate)
		}
	}
	return nil
}

func read(ctx context.Context, service kvraftv1.MessageServiceClient, user, device string) error {
	var last uint64
	for count := 0; count < messages; {
		pulled, err := service.PullMessages(ctx, &kvraftv1.PullMessagesRequest{
			UserId: user, DeviceId: device, AfterSeq: last, Wait: durationpb.New(time.Second),
		})
		if err != nil {
			return err
		}
		for _, delivery := range pulled.Deliveries {
			fmt.Println(string(delivery.Message.Payload))
			last = delivery.Seq
			count++
		}
		_, err = service.AcknowledgeMessages(ctx, &kvraftv1.AcknowledgeMessagesRequest{
			UserId: user, DeviceId: device, ThroughSeq: last,
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// nodes is a gRPC connection that retries each call on successive nodes.
type nodes struct {
	conns []*grpc.ClientConn
	used  atomic.Int64
}

func connect(endpoints []string) *nodes {
	found := &nodes{}
	for _, endpoint := range endpoints {
		conn, err := grpc.NewClient(endpoint, grpc.WithTransportCredentials(insecure.NewCredentials()))
		if err != nil {
			log.Fatal(err)
		}
		found.conns = append(found.conns, conn)
	}
	return found
}

func (n *nodes) Invoke(
	ctx context.Context, method string, request, reply any, options ...grpc.CallOption,
) error {
	for attempt := 1; ; attempt++ {
		used := n.used.Load()
		limited, cancel := context.WithTimeout(ctx, patience)
		err := n.conns[used].Invoke(limited, method, request, reply, options...)
		cancel()
		if err == nil || isAnswer(err) || attempt == attemptsMax || ctx.Err() != nil {
			return err
		}
		n.used.CompareAndSwap(used, (used+1)%int64(len(n.conns)))
		time.Sleep(pause)
	}
}

func (n *nodes) NewStream(
	ctx context.Context, stream *grpc.StreamDesc, method string, options ...grpc.CallOption,
) (grpc.ClientStream, error) {
	return n.conns[n.used.Load()].NewStream(ctx, stream, method, options...)
}

// isAnswer reports whether an error is final and should not be retried.
func isAnswer(err error) bool {
	for _, detail := range status.Convert(err).Details() {
		if _, ok := detail.(*errdetails.ErrorInfo); ok {
			return status.Code(err) != codes.Unavailable
		}
	}
	return false
}
