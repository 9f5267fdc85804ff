// Generator runs a closed-loop load against one system and prints the lines "begin" and "end" around it, and then
// the result as a line of JSON:
//
//	generator -system etcd -endpoints 127.0.0.1:2379,127.0.0.1:2380,127.0.0.1:2381 -operation put -callers 64
//
// Each caller waits for its response before it calls again (`load.go`). One file per system implements the operations
// with that system's usual Go client. `make bench-peers` builds and runs the generator.
package main

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"flag"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"
	"time"

	"kvraft.dev/bench/generator/connect"
)

// Work describes the load.
type work struct {
	// Client address of each node.
	endpoints []string
	// What each call does, such as "put".
	operation string
	callers   int
	value     []byte
	// Number of mailboxes, which receive messages in rotation.
	mailboxes uint64
	// Unique per run, so that no message is deduplicated against an earlier run.
	run      string
	security connect.Security
}

// Call performs the operation with this number and returns when it is complete.
type call func(ctx context.Context, number uint64) error

// Target is a connected system.
type target struct {
	call call
	// Index of the leader in the endpoints.
	leader int
	// Opens one more connection to the same server.
	reconnect func(context.Context) (call, error)
}

var systems = map[string]func(context.Context, work) (target, error){
	"etcd":            connectEtcd,
	"jetstream":       connectJetStream,
	"kvraft":          connectKvraft,
	"kvraft-pipeline": connectPipeline,
	"redis":           connectRedis,
}

var (
	system      = flag.String("system", "", strings.Join(slices.Sorted(maps.Keys(systems)), ", "))
	connections = flag.Int("connections", 1, "number of connections that the callers share")
	seconds     = flag.Float64("seconds", 2, "measured time, after a warm-up of a quarter of it")
)

func parseFlags() work {
	w := work{run: rand.Text()[:10]}
	endpoints := flag.String("endpoints", "", "comma-separated host:port of each node")
	valueBytes := flag.Int("value-bytes", 256, "size of values and messages")
	flag.StringVar(&w.operation, "operation", "put", "put, get, send, increment, login or resume")
	flag.IntVar(&w.callers, "callers", 64, "number of concurrent callers")
	flag.Uint64Var(&w.mailboxes, "mailboxes", 1, "number of mailboxes")
	w.security.AddFlags()
	flag.Parse()
	if systems[*system] == nil || *endpoints == "" || *connections < 1 || w.mailboxes < 1 || flag.NArg() > 0 {
		flag.Usage()
		os.Exit(2)
	}
	w.endpoints = strings.Split(*endpoints, ",")
	w.value = make([]byte, *valueBytes)
	_, _ = rand.Read(w.value)
	return w
}

func main() {
	result, err := run(parseFlags())
	if err != nil {
		fmt.Fprintf(os.Stderr, "%s: %v\n", *system, err)
		os.Exit(1)
	}
	_ = json.NewEncoder(os.Stdout).Encode(result)
}

func run(w work) (measured, error) {
	to, calls, err := open(w)
	if err != nil {
		return measured{}, err
	}
	duration := time.Duration(*seconds * float64(time.Second))
	ctx, cancel := context.WithTimeout(context.Background(), 2*duration+patience)
	defer cancel()
	fmt.Println("begin")
	result := drive(ctx, calls, w.callers, duration)
	fmt.Println("end")
	result.Leader = to.leader
	return result, nil
}

// Open returns the target and one call per connection.
func open(w work) (target, []call, error) {
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	to, err := systems[*system](ctx, w)
	if err != nil {
		return target{}, nil, err
	}
	calls := []call{to.call}
	for len(calls) < *connections {
		next, err := to.reconnect(ctx)
		if err != nil {
			return target{}, nil, err
		}
		calls = append(calls, next)
	}
	return to, calls, nil
}
