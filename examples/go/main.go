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
	"time"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	_ "google.golang.org/grpc/health" // enables health checks
	"google.golang.org/grpc/keepalive"
	"google.golang.org/grpc/resolver"
	"google.golang.org/grpc/resolver/manual"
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

// connect returns a channel that spreads its calls over the healthy nodes.
func connect(endpoints []string) *grpc.ClientConn {
	config, err := os.ReadFile("../../protos/service_config_failover.json")
	if err != nil {
		log.Fatal(err)
	}
	var state resolver.State
	for _, endpoint := range endpoints {
		state.Addresses = append(state.Addresses, resolver.Address{Addr: endpoint})
	}
	nodes := manual.NewBuilderWithScheme("kvraft")
	nodes.InitialState(state)
	channel, err := grpc.NewClient("kvraft:///kvraft.internal",
		grpc.WithResolvers(nodes), grpc.WithTransportCredentials(insecure.NewCredentials()), grpc.WithNoProxy(),
		grpc.WithDefaultServiceConfig(string(config)),
		grpc.WithConnectParams(grpc.ConnectParams{
			Backoff:           backoff.Config{BaseDelay: time.Second, Multiplier: 1, Jitter: 0.2, MaxDelay: time.Second},
			MinConnectTimeout: 20 * time.Second,
		}),
		grpc.WithKeepaliveParams(keepalive.ClientParameters{
			Time: 10 * time.Second, Timeout: 3 * time.Second, PermitWithoutStream: true,
		}),
		grpc.WithUnaryInterceptor(retry))
	if err != nil {
		log.Fatal(err)
	}
	return channel
}

// retry gives each call a deadline, and retries it after a timeout or when gRPC's own retries are exhausted.
func retry(
	ctx context.Context, method string, request, reply any,
	channel *grpc.ClientConn, invoke grpc.UnaryInvoker, options ...grpc.CallOption,
) error {
	for attempt := 1; ; attempt++ {
		limited, cancel := context.WithTimeout(ctx, patience)
		err := invoke(limited, method, request, reply, channel, options...)
		cancel()
		if err == nil || isAnswer(err) || attempt == attemptsMax || ctx.Err() != nil {
			return err
		}
		time.Sleep(pause)
	}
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
