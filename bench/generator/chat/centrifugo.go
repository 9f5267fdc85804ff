package main

import (
	"context"
	"fmt"
	"sync"

	"github.com/centrifugal/centrifuge-go"
)

// CentrifugoDevice uses the protobuf protocol. The server subscribes it to its user's personal channel. A group is a
// channel to which its members subscribe. Publications are not deduplicated, so none is retried.
//
// Under the realistic load, a device also publishes what kvraft derives: delivery receipts, and the copies of its
// messages and read markers for its user's other device. Centrifugo needs no synchronization.
type centrifugoDevice struct {
	*user
	client *centrifuge.Client
}

func centrifugoDevices(endpoints []string) (func(*user) device, error) {
	return func(u *user) device {
		url := "ws://" + endpoints[u.index%len(endpoints)] + "/connection/websocket"
		config := centrifuge.Config{
			Token: u.token, ReadTimeout: defaultPatience, WriteTimeout: defaultPatience,
			HandshakeTimeout: defaultPatience,
		}
		return &centrifugoDevice{u, centrifuge.NewProtobufClient(url, config)}
	}, nil
}

func personalChannel(userID string) string { return "personal:#" + userID }

// Receive returns only if the server forbids a reconnect. Otherwise the client reconnects and recovers from history.
func (d *centrifugoDevice) receive() error {
	ended := make(chan error, 1)
	d.client.OnSubscribed(func(centrifuge.ServerSubscribedEvent) { d.connected() })
	d.client.OnPublication(func(e centrifuge.ServerPublicationEvent) { d.handle(e.Channel, e.Publication) })
	d.client.OnDisconnected(func(e centrifuge.DisconnectedEvent) { ended <- fmt.Errorf("disconnected: %s", e.Reason) })
	if err := d.client.Connect(); err != nil {
		return err
	}
	return <-ended
}

func (d *centrifugoDevice) handle(channel string, p centrifuge.Publication) {
	isOwn := p.Info.User == d.id
	if len(p.Data) == len(deliveryReceipt) || isOwn && !d.isTablet {
		return
	}
	each := publication(channel, p.Offset, p.Info.User, p.Data)
	if d.workload.isRealistic && !each.isReceipt && !isOwn {
		go func() {
			if err := d.publish(context.Background(), each.sender, deliveryReceipt); err != nil {
				fatal(err)
			}
		}()
	}
	d.deliver(each)
}

var deliveryReceipt = []byte{1}

func (d *centrifugoDevice) publish(ctx context.Context, userID string, data []byte) error {
	_, err := d.client.Publish(ctx, personalChannel(userID), data)
	return err
}

func (d *centrifugoDevice) send(ctx context.Context, m *message) error {
	channel := personalChannel(m.recipients[0].id)
	if m.group != "" {
		channel = "group:" + m.group
	}
	_, err := d.client.Publish(ctx, channel, m.payload)
	if err == nil && m.group == "" && d.tablet != nil {
		return d.publish(ctx, d.id, m.payload)
	}
	return err
}

func (d *centrifugoDevice) markRead(ctx context.Context, read delivery) error {
	for _, each := range read.earlier {
		if err := d.publish(ctx, each.sender, receiptFor(each.delivery)); err != nil {
			return err
		}
	}
	err := d.publish(ctx, read.sender, receiptFor(read))
	if err == nil && d.tablet != nil {
		return d.publish(ctx, d.id, receiptFor(read))
	}
	return err
}

func (d *centrifugoDevice) join(ctx context.Context, group string, members []*user) error {
	if d.user == members[0] && !d.workload.isRealistic {
		return nil
	}
	subscription, err := d.client.NewSubscription("group:" + group)
	if err != nil {
		return err
	}
	subscribed := make(chan struct{})
	signal := sync.OnceFunc(func() { close(subscribed) })
	subscription.OnSubscribed(func(centrifuge.SubscribedEvent) { signal() })
	subscription.OnPublication(func(e centrifuge.PublicationEvent) { d.handle(subscription.Channel, e.Publication) })
	if err := subscription.Subscribe(); err != nil {
		return err
	}
	select {
	case <-subscribed:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}
