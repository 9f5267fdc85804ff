package kvraft_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"time"

	"kvraft.dev/go/kvraft"
	kvraftv1 "kvraft.dev/go/kvraft/v1"
)

var (
	ctx       = context.Background()
	client, _ = kvraft.New(kvraft.Config{Endpoints: []string{"127.0.0.1:7001"}})
)

func Example() {
	client, err := kvraft.New(kvraft.Config{
		Endpoints: []string{"127.0.0.1:7001", "127.0.0.1:7003", "127.0.0.1:7005"},
	})
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close()

	put := &kvraftv1.PutRequest{Key: []byte("greeting"), Value: []byte("hello")}
	if _, err := client.KV.Put(ctx, put); err != nil {
		log.Fatal(err)
	}
	found, err := client.KV.Get(ctx, &kvraftv1.GetRequest{Key: []byte("greeting")})
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(string(found.Kv.GetValue())) // Kv is nil if there is no such key
}

func ExampleNew_secure() {
	client, err := kvraft.New(kvraft.Config{
		Endpoints: []string{"db1:7001", "db2:7001", "db3:7001"},
		TLS:       kvraft.TLSFiles("ca.pem", "client.pem", "client.key"),
		Token:     kvraft.TokenFile("token"),
	})
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close()
}

func ExampleError() {
	_, err := client.KV.Put(ctx, &kvraftv1.PutRequest{Key: []byte("online/bob"), LeaseId: 7})
	failure := (*kvraft.Error)(nil)
	switch {
	case err == nil:
	case errors.Is(err, kvraft.LeaseNotFound):
		fmt.Println("bob was offline for too long")
	case errors.As(err, &failure) && failure.MaybeApplied:
		fmt.Println("read the key to learn whether it was written")
	default:
		fmt.Println("nothing was written:", err)
	}
}

func ExampleClient_Receive() {
	// Resending with the same message ID is deduplicated.
	_, err := client.Messages.SendMessage(ctx, &kvraftv1.SendMessageRequest{Message: &kvraftv1.Message{
		MessageId:   "1f0c2a",
		SenderId:    "ann",
		Destination: &kvraftv1.Message_UserId{UserId: "bob"},
		ContentType: kvraftv1.ContentType_CONTENT_TYPE_TEXT,
		Payload:     []byte("hello"),
	}})
	if err != nil {
		log.Fatal(err)
	}
	// Bob's phone was registered with client.Sessions.RegisterDevice.
	for message, err := range client.Receive(ctx, kvraft.Device{UserID: "bob", DeviceID: "phone"}) {
		if err != nil {
			log.Fatal(err)
		}
		fmt.Println(string(message.Message.Payload))
		message.AckSoon()
	}
}

func ExampleClient_Watch() {
	users := &kvraftv1.KeyRange{Prefix: []byte("users/")}
	for revision, err := range client.Watch(ctx, &kvraftv1.WatchCreate{Range: users}) {
		if err != nil {
			log.Fatal(err)
		}
		for _, event := range revision.Events {
			fmt.Println(revision.Number, event.Kind, string(event.Kv.Key))
		}
	}
}

func ExampleClient_Lock() {
	lock, err := client.Lock(ctx, "nightly-report", 10*time.Second)
	if err != nil {
		log.Fatal(err)
	}
	defer lock.Release(ctx)
	// Send lock.FencingToken with each write of the report, and stop when the lock is lost.
	for step := range 10 {
		if lock.Err() != nil {
			log.Fatal(lock.Err())
		}
		fmt.Println("step", step, lock.FencingToken)
	}
}
