package main

import (
	"context"
	"fmt"
	"os"
	"sync"
	"time"

	"kvraft.dev/go/kvraft"
	pb "kvraft.dev/go/kvraft/v1"
)

const device = "phone"

// WithReceivers opens a session for each mailbox and receives through the client library, which attaches all devices to
// one ReceiveMessages stream on one more connection.
func withReceivers(ctx context.Context, w work, sender target) (target, error) {
	client, err := w.newClient(w.endpoints[sender.leader])
	if err != nil {
		return target{}, err
	}
	lease, err := client.Hold(ctx, time.Minute)
	if err != nil {
		return target{}, err
	}
	d := &deliveries{work: w, setupCallers: 1_000}
	epochs := make([]uint64, w.mailboxes)
	openSession := func(ctx context.Context, mailbox uint64) error {
		user := userOf(mailbox)
		if _, err := client.Sessions.RegisterDevice(ctx, &pb.RegisterDeviceRequest{UserId: user, DeviceId: device}); err != nil {
			return err
		}
		opened, err := client.Sessions.OpenSession(ctx, &pb.OpenSessionRequest{UserId: user, DeviceId: device, LeaseId: lease.ID})
		epochs[mailbox] = opened.GetSession().GetEpoch()
		return err
	}
	if err := d.createConsumers(ctx, openSession); err != nil {
		return target{}, err
	}
	// Attach all devices at once: the leader performs one linearizable read per frame of attach commands.
	for mailbox, epoch := range epochs {
		go receive(client, d, uint64(mailbox), epoch)
	}
	batched, err := w.over(client)
	if err != nil {
		return target{}, err
	}
	unacknowledged := func(ctx context.Context) (uint64, error) { return queued(ctx, client) }
	to := target{leader: sender.leader, call: d.call(sender.call), unacknowledged: unacknowledged}
	return to, d.prime(ctx, batched)
}

var receiverFailed sync.Once

func receive(client *kvraft.Client, d *deliveries, mailbox, epoch uint64) {
	from := kvraft.Device{UserID: userOf(mailbox), DeviceID: device, Epoch: epoch, Window: window}
	for message, err := range client.Receive(context.Background(), from) {
		if err != nil {
			receiverFailed.Do(func() { fmt.Fprintln(os.Stderr, "the first receiver to fail:", err) })
			return
		}
		d.receive(mailbox, message.GetMessage().GetMessageId(), message.GetMessage().GetPayload(), message.Ack)
	}
}

// Queued returns the number of messages in all mailboxes.
func queued(ctx context.Context, client *kvraft.Client) (live uint64, err error) {
	request := &pb.ListQueuesRequest{OnlyNonempty: true, PageSize: 1_000}
	for {
		page, err := client.Messages.ListQueues(ctx, request)
		if err != nil {
			return 0, err
		}
		for _, queue := range page.GetQueues() {
			live += queue.GetLive()
		}
		if request.PageToken = page.GetNextPageToken(); request.PageToken == "" {
			return live, nil
		}
	}
}
