package main

import (
	"context"
	"errors"
	"fmt"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"kvraft.dev/go/kvraft"
	pb "kvraft.dev/go/kvraft/v1"
)

// ConnectKvraft calls the leader, or a gateway, with a generated client: one unary call for each operation.
func connectKvraft(ctx context.Context, w work) (target, error) {
	leader, connection, err := leaderOf(ctx, w.endpoints)
	if err != nil {
		return target{}, err
	}
	if w.front != "" {
		if connection, err = dial(w.front); err != nil {
			return target{}, err
		}
	}
	return w.over(connection, leader)
}

// ConnectPipeline makes the same calls through the library, which gathers them and applies each write exactly once.
func connectPipeline(ctx context.Context, w work) (target, error) {
	leader, _, err := leaderOf(ctx, w.endpoints)
	if err != nil {
		return target{}, err
	}
	client, err := kvraft.New(kvraft.Config{Endpoints: w.endpoints[leader : leader+1]})
	if err != nil {
		return target{}, err
	}
	return w.over(client, leader)
}

func (w *work) over(connection grpc.ClientConnInterface, leader int) (target, error) {
	kv, messages := pb.NewKvServiceClient(connection), pb.NewMessageServiceClient(connection)
	calls := map[string]func(context.Context, uint64) error{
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
		return target{}, unserved(w.operation)
	}
	return target{leader: leader, call: call}, nil
}

func (w *work) put(number uint64) *pb.PutRequest {
	return &pb.PutRequest{Key: []byte(keyOf(number)), Value: w.value}
}

// Message returns one that is queued once, however often it is sent.
func (w *work) message(number uint64) *pb.SendMessageRequest {
	return &pb.SendMessageRequest{Message: &pb.Message{
		MessageId:   w.messageID(number),
		SenderId:    "sender",
		Destination: &pb.Message_UserId{UserId: fmt.Sprintf("user%d", number%w.mailboxes)},
		ContentType: pb.ContentType_CONTENT_TYPE_OPAQUE,
		Payload:     w.value,
	}}
}

// LeaderOf returns the position of the leader, and a connection to it.
func leaderOf(ctx context.Context, endpoints []string) (int, *grpc.ClientConn, error) {
	for position, endpoint := range endpoints {
		connection, err := dial(endpoint)
		if err != nil {
			return 0, nil, err
		}
		status, err := pb.NewClusterServiceClient(connection).Status(ctx, &pb.StatusRequest{})
		if err != nil {
			return 0, nil, err
		}
		if status.GetRole() == pb.Role_ROLE_LEADER {
			return position, connection, nil
		}
	}
	return 0, nil, errors.New("nobody leads")
}

func dial(endpoint string) (*grpc.ClientConn, error) {
	return grpc.NewClient("passthrough:///"+endpoint, grpc.WithTransportCredentials(insecure.NewCredentials()))
}
