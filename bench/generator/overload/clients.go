package main

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"os"
	"strings"
	"time"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/status"

	"kvraft.dev/go/kvraft"
	pb "kvraft.dev/go/kvraft/v1"
)

var payload = make([]byte, 256)

type sender struct{ id, token string }

func connect() (attempt, error) {
	lines, err := os.ReadFile(*senders)
	if err != nil {
		return nil, err
	}
	var users []sender
	for line := range strings.Lines(string(lines)) {
		id, token, _ := strings.Cut(strings.TrimSpace(line), " ")
		users = append(users, sender{id, token})
	}
	if *client == "device" {
		return connectDevices(users)
	}
	var channels []grpc.ClientConnInterface
	for position := range *connections {
		channel, err := dial(position)
		if err != nil {
			return nil, err
		}
		channels = append(channels, channel)
	}
	return func(ctx context.Context, number uint64) (string, time.Duration) {
		return reasonOf(write(ctx, channels[number%uint64(len(channels))], users, number))
	}, nil
}

// Dial connects a library, or a generated client to one of the nodes.
func dial(position int) (grpc.ClientConnInterface, error) {
	certificate, err := tls.LoadX509KeyPair(*certFile, *keyFile)
	if err != nil {
		return nil, err
	}
	authority, err := os.ReadFile(*caFile)
	if err != nil {
		return nil, err
	}
	config := &tls.Config{Certificates: []tls.Certificate{certificate}, RootCAs: x509.NewCertPool()}
	config.RootCAs.AppendCertsFromPEM(authority)
	nodes := strings.Split(*endpoints, ",")
	if *client == "library" {
		load := func() (*tls.Config, error) { return config, nil }
		return kvraft.New(kvraft.Config{Endpoints: nodes, TLS: load, Timeout: *timeout})
	}
	secured := grpc.WithTransportCredentials(credentials.NewTLS(config))
	return grpc.NewClient(nodes[position%len(nodes)], secured, grpc.WithNoProxy())
}

func write(ctx context.Context, channel grpc.ClientConnInterface, users []sender, number uint64) (err error) {
	put := &pb.PutRequest{Key: fmt.Appendf(nil, "key%d", number%10_000), Value: payload}
	switch *operation {
	case "put":
		_, err = pb.NewKvServiceClient(channel).Put(ctx, put)
	case "txn":
		request := &pb.TxnRequest{}
		for each := range uint64(20) {
			put := &pb.PutRequest{Key: fmt.Appendf(nil, "key%d", (20*number+each)%10_000), Value: payload}
			request.Success = append(request.Success, &pb.TxnOperation{Operation: &pb.TxnOperation_Put{Put: put}})
		}
		_, err = pb.NewKvServiceClient(channel).Txn(ctx, request)
	default:
		_, err = pb.NewMessageServiceClient(channel).SendMessage(ctx, message(users, number))
	}
	return err
}

func message(users []sender, number uint64) *pb.SendMessageRequest {
	from := users[number%uint64(len(users))].id
	sent := &pb.Message{
		MessageId: fmt.Sprint(number), SenderId: from, Payload: payload, ContentType: pb.ContentType_CONTENT_TYPE_OPAQUE,
		Destination: &pb.Message_UserId{UserId: fmt.Sprintf("user%d", number%*recipients)},
	}
	if *operation == "group" {
		sent.Destination = &pb.Message_GroupId{GroupId: cmp.Or(*group, from)}
	}
	return &pb.SendMessageRequest{Message: sent}
}

func reasonOf(err error) (reason string, delay time.Duration) {
	if err == nil {
		return "", 0
	} else if failure, ok := errors.AsType[*kvraft.Error](err); ok {
		return string(failure.Reason), failure.RetryAfter
	}
	found := status.Convert(err)
	reason = found.Code().String()
	for _, detail := range found.Details() {
		switch detail := detail.(type) {
		case *errdetails.ErrorInfo:
			reason = detail.Reason
		case *errdetails.RetryInfo:
			delay = detail.RetryDelay.AsDuration()
		}
	}
	return reason, delay
}
