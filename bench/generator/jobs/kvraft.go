package main

import (
	"context"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"kvraft.dev/go/kvraft"
	pb "kvraft.dev/go/kvraft/v1"
)

const device = "worker"

type kvraftQueue struct {
	load
	client *kvraft.Client
}

func openKvraft(ctx context.Context, l load) (queue, error) {
	client, err := kvraft.New(kvraft.Config{Endpoints: l.endpoints})
	if err != nil {
		return nil, err
	}
	_, err = client.Sessions.RegisterDevice(ctx, &pb.RegisterDeviceRequest{UserId: l.name, DeviceId: device})
	return kvraftQueue{l, client}, err
}

func (q kvraftQueue) send(ctx context.Context, id string, payload []byte) error {
	_, err := q.client.Messages.SendMessage(ctx, &pb.SendMessageRequest{Message: &pb.Message{
		MessageId:   id,
		SenderId:    "app",
		Destination: &pb.Message_UserId{UserId: q.name},
		ContentType: pb.ContentType_CONTENT_TYPE_OPAQUE,
		Payload:     payload,
	}})
	return err
}

func (q kvraftQueue) work(ctx context.Context, run func() bool) error {
	request := &pb.LeaseMessagesRequest{
		UserId:        q.name,
		DeviceId:      device,
		MaxMessages:   uint32(q.batch),
		LeaseDuration: durationpb.New(q.lease),
		Wait:          durationpb.New(5 * time.Second),
	}
	for {
		leased, err := q.client.Messages.LeaseMessages(ctx, request)
		if err != nil {
			return err
		}
		request.PreviousLeaseRevision, request.Seqs = leased.LeaseRevision, nil
		for _, job := range leased.Deliveries {
			if !run() {
				return nil
			}
			request.Seqs = append(request.Seqs, job.Seq)
		}
	}
}

func (q kvraftQueue) isEmpty(ctx context.Context) (bool, error) {
	found, err := q.client.Messages.GetQueue(ctx, &pb.GetQueueRequest{UserId: q.name, DeviceId: device})
	return found.GetQueue().GetLive() == 0, err
}
