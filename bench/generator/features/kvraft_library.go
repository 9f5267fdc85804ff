package main

import (
	"context"

	"kvraft.dev/go/kvraft"
	pb "kvraft.dev/go/kvraft/v1"
)

// Library makes the calls of the generated clients through the Go library, and uses its own where it has them.
type library struct {
	generated
	client *kvraft.Client
}

func newLibrary(s *setup) any {
	client := must(s.security.NewClient(s.kvraftLeader()))
	return library{generatedOn(client), client}
}

func (l library) watch(ctx context.Context, prefix string, watches int, from int64, events tally) {
	for range watches {
		go func() {
			for revision, err := range l.client.Watch(ctx, &pb.WatchCreate{Range: withPrefix(prefix), StartRevision: uint64(from)}) {
				if ctx.Err() != nil {
					return
				}
				check(err)
				events.add(len(revision.Events))
			}
		}()
	}
}

func (l library) lock(name string) func() {
	lock := must(l.client.Lock(ctx, name, ttl))
	return func() { check(lock.Release(ctx)) }
}

type libraryInbox struct {
	generatedInbox
	client *kvraft.Client
}

func (l library) openInbox(user string) inbox {
	return libraryInbox{l.generated.openInbox(user).(generatedInbox), l.client}
}

func (i libraryInbox) receive(ctx context.Context, messages tally) {
	go func() {
		for received, err := range i.client.Receive(ctx, kvraft.Device{UserID: i.user, DeviceID: device, Epoch: i.epoch}) {
			if ctx.Err() != nil {
				return
			}
			check(err)
			received.AckSoon()
			messages.add(1)
		}
	}()
}
