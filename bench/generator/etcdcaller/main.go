// Etcdcaller is etcd's client in `make fault-drill`: etcdcaller KEY ENDPOINT...
//
// It puts each line of its input, and prints "result" with any error. It also watches the key, and prints "event" with
// each value. Its deadline and keepalive are those of kvraft's generated clients.
package main

import (
	"bufio"
	"context"
	"fmt"
	"log"
	"os"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
)

func main() {
	key := os.Args[1]
	client, err := clientv3.New(clientv3.Config{
		Endpoints: os.Args[2:], DialKeepAliveTime: 10 * time.Second, DialKeepAliveTimeout: 3 * time.Second,
	})
	if err != nil {
		log.Fatal(err)
	}
	ctx := clientv3.WithRequireLeader(context.Background()) // otherwise calls wait on a partitioned member
	go watch(ctx, client, key)
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		limited, cancel := context.WithTimeout(ctx, 5*time.Second)
		if _, err := client.Put(limited, key, lines.Text()); err != nil {
			fmt.Printf("result %q\n", err)
		} else {
			fmt.Println("result")
		}
		cancel()
	}
}

func watch(ctx context.Context, client *clientv3.Client, key string) {
	for next := int64(1); ; time.Sleep(100 * time.Millisecond) {
		for response := range client.Watch(ctx, key, clientv3.WithRev(next)) {
			for _, event := range response.Events {
				fmt.Println("event", string(event.Kv.Value))
				next = event.Kv.ModRevision + 1
			}
		}
	}
}
