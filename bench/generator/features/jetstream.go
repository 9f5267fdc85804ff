package main

import (
	"bytes"
	"context"
	"errors"
	"io"
	"slices"
	"sync"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"kvraft.dev/bench/generator/connect"
)

// UnconfirmedMax is below the 4,000 asynchronous publications at which the client stalls.
const unconfirmedMax = 2_000

// JetStream has one stream with a subject for each mailbox, and an object store. Both have three replicas.
type jetStream struct {
	js    jetstream.JetStream
	name  string
	files func() jetstream.ObjectStore
}

func newJetStream(s *setup) any {
	_, js, err := connect.LeaderOfStream(ctx, s.endpoints, s.name, s.name+".*")
	check(err)
	return jetStream{js, s.name, sync.OnceValue(func() jetstream.ObjectStore {
		return must(js.CreateObjectStore(ctx, jetstream.ObjectStoreConfig{Bucket: s.name, Replicas: len(s.endpoints)}))
	})}
}

// CleanUp deletes the Raft groups of this process, whose heartbeats would count in later measurements.
func (j jetStream) cleanUp() {
	check(j.js.DeleteStream(ctx, j.name))
	_ = j.js.DeleteObjectStore(ctx, j.name) // most works have none
}

func (j jetStream) subject(user string) string { return j.name + "." + user }

func (jetStream) register([]string) {}

func (j jetStream) send(m message) {
	must(j.js.Publish(ctx, j.subject(m.to), []byte(m.payload), jetstream.WithMsgID(m.id)))
}

func (j jetStream) queued([]string) int {
	return int(must(j.js.Stream(ctx, j.name)).CachedInfo().State.Msgs)
}

// CreateGroup publishes a copy to the mailbox of each member, without waiting between them.
func (j jetStream) createGroup(_, _ string, members []string, _ bool) func(message) {
	return func(m message) {
		for part := range slices.Chunk(members, unconfirmedMax) {
			futures := make([]jetstream.PubAckFuture, len(part))
			for number, member := range part {
				futures[number] = must(j.js.PublishAsync(j.subject(member), []byte(m.payload), jetstream.WithMsgID(m.id+member)))
			}
			for _, future := range futures {
				select {
				case <-future.Ok():
				case err := <-future.Err():
					check(err)
				}
			}
		}
	}
}

type jetStreamInbox struct{ consumer jetstream.Consumer }

func (j jetStream) openInbox(user string) inbox {
	return jetStreamInbox{must(j.js.CreateConsumer(ctx, j.name, jetstream.ConsumerConfig{
		Durable: user, FilterSubject: j.subject(user), AckPolicy: jetstream.AckExplicitPolicy,
	}))}
}

func (i jetStreamInbox) receive(ctx context.Context, messages tally) {
	consuming := must(i.consumer.Consume(func(received jetstream.Msg) {
		check(received.Ack())
		messages.add(1)
	}))
	context.AfterFunc(ctx, consuming.Stop)
}

func (i jetStreamInbox) isEmpty() bool {
	info := must(i.consumer.Info(ctx))
	return info.NumPending == 0 && info.NumAckPending == 0
}

func (j jetStream) upload(user, id string, content []byte) int {
	return int(must(j.files().Put(ctx, jetstream.ObjectMeta{Name: user + "/" + id}, bytes.NewReader(content))).Size)
}

func (j jetStream) download(user, id string) int {
	file, err := j.files().Get(ctx, user+"/"+id)
	// Any replica may answer, also one that does not have the newest object yet.
	for attempt := 0; errors.Is(err, jetstream.ErrObjectNotFound) && attempt < 500; attempt++ {
		time.Sleep(10 * time.Millisecond)
		file, err = j.files().Get(ctx, user+"/"+id)
	}
	check(err)
	defer file.Close()
	return int(must(io.Copy(io.Discard, file)))
}
