package main

import (
	"cmp"
	"context"
	"fmt"
	"strconv"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"kvraft.dev/bench/generator/internal/consumers"
)

const stream = "chat"

// JetStreamDevice has a durable pull consumer on one stream, which is also the history. Each user and each group is
// a subject. The stream and the consumers have 3 replicas.
type jetStreamDevice struct {
	*user
	url      string
	js       jetstream.JetStream
	subjects []string
}

func jetStreamDevices(endpoints []string) (func(*user) device, error) {
	js, err := dialJetStream("ws://" + endpoints[0])
	if err != nil {
		return nil, err
	}
	defer js.Conn().Close()
	config := jetstream.StreamConfig{
		Name: stream, Subjects: []string{"chat.>"}, Replicas: len(endpoints), Storage: jetstream.FileStorage,
		MaxConsumers: 1_000_000, // the server allows 1,000 by default
	}
	// A new cluster does not respond until it has elected a leader.
	for end := time.Now().Add(defaultPatience); ; time.Sleep(time.Second / 10) {
		ctx, cancel := context.WithTimeout(context.Background(), time.Second)
		_, err := js.CreateOrUpdateStream(ctx, config)
		cancel()
		if err == nil {
			break
		} else if time.Now().After(end) {
			return nil, fmt.Errorf("creating the stream: %w", err)
		}
	}
	return func(u *user) device {
		return &jetStreamDevice{user: u, url: "ws://" + endpoints[u.index%len(endpoints)]}
	}, nil
}

func dialJetStream(url string) (jetstream.JetStream, error) {
	connection, err := nats.Connect(url, nats.Timeout(defaultPatience))
	if err != nil {
		return nil, err
	}
	return jetstream.New(connection)
}

// Receive returns only if the client has given up reconnecting.
func (d *jetStreamDevice) receive() (err error) {
	if d.js, err = dialJetStream(d.url); err != nil {
		return err
	}
	closed := d.js.Conn().StatusChanged(nats.CLOSED)
	consumer, err := d.subscribe(context.Background(), d.id)
	if err != nil {
		return err
	}
	if err := consumers.Consume(consumer, d.handle); err != nil {
		return err
	}
	d.connected()
	<-closed
	return nats.ErrConnectionClosed
}

// Subscribe adds a recipient's messages to the device's consumer.
func (d *jetStreamDevice) subscribe(ctx context.Context, recipient string) (jetstream.Consumer, error) {
	d.subjects = append(d.subjects, "chat."+recipient)
	config := jetstream.ConsumerConfig{Durable: d.id, AckPolicy: jetstream.AckExplicitPolicy, FilterSubjects: d.subjects}
	if len(d.subjects) == 1 {
		config.FilterSubject, config.FilterSubjects = d.subjects[0], nil
	}
	return consumers.Create(ctx, d.js, stream, config)
}

func (d *jetStreamDevice) handle(received jetstream.Msg) {
	metadata, err := received.Metadata()
	if err != nil {
		fatal(err)
	}
	d.deliver(publication("", metadata.Sequence.Stream, received.Headers().Get("Sender"), received.Data()))
	_ = received.Ack() // a lost acknowledgement causes a redelivery
}

func (d *jetStreamDevice) send(ctx context.Context, m *message) error {
	return d.publish(ctx, cmp.Or(m.group, m.recipients[0].id), strconv.FormatUint(m.number, 10), m.payload)
}

func (d *jetStreamDevice) markRead(ctx context.Context, read delivery) error {
	return d.publish(ctx, read.sender, fmt.Sprintf("%d-%s", read.position, d.id), receiptFor(read))
}

func (d *jetStreamDevice) publish(ctx context.Context, recipient, id string, data []byte) error {
	publication := &nats.Msg{Subject: "chat." + recipient, Header: nats.Header{"Sender": {d.id}}, Data: data}
	// Without a deadline, the client applies its default of 5 s.
	if _, err := d.js.PublishMsg(ctx, publication, jetstream.WithMsgID(id)); err != nil {
		return &transient{reason: err.Error()}
	}
	return nil
}

func (d *jetStreamDevice) join(ctx context.Context, group string, members []*user) error {
	if d.user == members[0] {
		return nil
	}
	_, err := d.subscribe(ctx, group)
	return err
}
