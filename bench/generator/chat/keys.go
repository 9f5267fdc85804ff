package main

import (
	"context"
	"flag"
	"fmt"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"kvraft.dev/go/kvraft"
	pb "kvraft.dev/go/kvraft/v1"
)

// The load of a service that keeps a session and a counter for each user, as keys with an owner. It replaces the chat.

const keysSystem = "kvraft-keys"

var (
	caFile    = flag.String("ca-file", "", "for "+keysSystem+": CA certificate that verifies the nodes")
	certFile  = flag.String("cert-file", "", "for "+keysSystem+": client certificate")
	keyFile   = flag.String("key-file", "", "for "+keysSystem+": private key of the client certificate")
	tokenFile = flag.String("token-file", "", "for "+keysSystem+": the service's bearer token")
)

// KeyClients holds a client of the Go library for each endpoint.
var keyClients []*kvraft.Client

// KeyOwners connects the service. Its users have no devices.
func keyOwners(endpoints []string) (func(*user) device, error) {
	for _, endpoint := range endpoints {
		client, err := kvraft.New(kvraft.Config{
			Endpoints: []string{endpoint},
			Timeout:   10 * time.Minute, // a node on the virtual clock is slow in real time
			TLS:       kvraft.TLSFiles(*caFile, *certFile, *keyFile),
			Token:     kvraft.TokenFile(*tokenFile),
		})
		if err != nil {
			return nil, err
		}
		keyClients = append(keyClients, client)
	}
	return func(*user) device { return nil }, nil
}

// WriteKey creates a session, renews one or increments a counter, in rotation. The users take turns too, and each
// of their turns goes to the next endpoint.
func (w *workload) writeKey(ctx context.Context, due time.Time) {
	number := int(w.numbers.Add(1))
	turn, position := number/len(w.users), number%len(w.users)
	kv, owner := keyClients[(turn+position)%len(keyClients)].KV, &w.users[position].id
	session, ttl := []byte("chat/session"), durationpb.New(30*time.Minute)
	var err error
	switch (turn + position) % 3 {
	case 0:
		_, err = kv.Put(ctx, &pb.PutRequest{Owner: owner, Key: session, Value: w.payload, Ttl: ttl})
	case 1:
		_, err = kv.Touch(ctx, &pb.TouchRequest{Owner: owner, Key: session, Ttl: ttl})
	case 2:
		_, err = kv.Increment(ctx, &pb.IncrementRequest{Owner: owner, Key: []byte("chat/requests"), Ttl: ttl})
	}
	if err != nil {
		fatal(fmt.Errorf("%s: %w", *owner, err))
	}
	w.meter.completed(time.Since(due))
}
