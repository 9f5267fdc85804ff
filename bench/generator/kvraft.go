package main

import (
	"context"
	"fmt"

	"google.golang.org/grpc"

	pb "kvraft.dev/go/kvraft/v1"
)

// ConnectKvraft calls the leader with a generated client: one unary call for each operation.
func connectKvraft(ctx context.Context, w work) (target, error) {
	return w.toKvraft(ctx, func(leader string) (grpc.ClientConnInterface, error) {
		connection, err := w.security.Dial(leader)
		if err == nil {
			connection.Connect()
		}
		return connection, err
	})
}

// ConnectPipeline makes the same calls through the library, which batches them and applies each write exactly once.
func connectPipeline(ctx context.Context, w work) (target, error) {
	return w.toKvraft(ctx, func(leader string) (grpc.ClientConnInterface, error) { return w.security.NewClient(leader) })
}

func (w *work) toKvraft(ctx context.Context, open func(leader string) (grpc.ClientConnInterface, error)) (target, error) {
	leader, err := w.security.FindLeader(ctx, w.endpoints)
	if err != nil {
		return target{}, err
	}
	to := target{leader: leader, reconnect: func(context.Context) (call, error) {
		connection, err := open(w.endpoints[leader])
		if err != nil {
			return nil, err
		}
		return w.over(connection)
	}}
	to.call, err = to.reconnect(ctx)
	return to, err
}

func (w *work) over(connection grpc.ClientConnInterface) (call, error) {
	kv, messages := pb.NewKvServiceClient(connection), pb.NewMessageServiceClient(connection)
	if w.operation == "login" || w.operation == "resume" {
		return w.kvraftSessions(kv)
	}
	calls := map[string]call{
		"increment": func(ctx context.Context, _ uint64) error {
			_, err := kv.Increment(ctx, &pb.IncrementRequest{Key: []byte(counterKey)})
			return err
		},
		"put": func(ctx context.Context, number uint64) error {
			_, err := kv.Put(ctx, w.put(number))
			return err
		},
		"get": func(ctx context.Context, number uint64) error {
			response, err := kv.Get(ctx, &pb.GetRequest{Key: []byte(keyOf(number))})
			if err == nil && response.GetKv() == nil {
				err = errNoValue
			}
			return err
		},
		"send": func(ctx context.Context, number uint64) error {
			_, err := messages.SendMessage(ctx, w.message(number))
			return err
		},
	}
	call, served := calls[w.operation]
	if !served {
		return nil, unserved(w.operation)
	}
	return call, nil
}

func (w *work) put(number uint64) *pb.PutRequest {
	return &pb.PutRequest{Key: []byte(keyOf(number)), Value: w.value}
}

// Message returns one that is queued once, however often it is sent.
func (w *work) message(number uint64) *pb.SendMessageRequest {
	return &pb.SendMessageRequest{Message: &pb.Message{
		MessageId:   w.messageID(number),
		SenderId:    "sender",
		Destination: &pb.Message_UserId{UserId: userOf(number % w.mailboxes)},
		ContentType: pb.ContentType_CONTENT_TYPE_OPAQUE,
		Payload:     w.value,
	}}
}

func userOf(mailbox uint64) string {
	return fmt.Sprintf("user%d", mailbox)
}
