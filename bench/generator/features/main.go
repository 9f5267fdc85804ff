// Command features performs one kind of work through one client, in rounds. `make bench-features` runs it:
//
//	features -client etcd -endpoints 127.0.0.1:2379 -work count -size 1000
//
// After the setup, it prints "ready". Each line on stdin then takes it one step further:
//
//	prepare  does what must precede a round, and prints "prepared"
//	run      performs the round, and prints its result as JSON
//	verify   checks what the round has left in the system, and prints "verified"
//
// Each work is written once, against a small interface (`work_*.go`), which the clients implement (the other files).
// Any error or wrong result ends the program with status 1.
package main

import (
	"bufio"
	"context"
	"crypto/rand"
	"encoding/json"
	"flag"
	"fmt"
	"log"
	"os"
	"strings"
	"time"

	"kvraft.dev/bench/generator/connect"
)

// Ctx is never canceled. The caller of the program limits the time of each step.
var ctx = context.Background()

// Setup describes what is measured.
type setup struct {
	endpoints []string
	// The address of kvraft's gateway or etcd proxy.
	front    string
	security connect.Security
	// The number of keys, watchers, messages or bytes, depending on the work.
	size    int
	callers int
	value   string
	// Unique to this process, so that it meets no data of another.
	name string
	// Client is measured. Native calls the same nodes directly, to write the input and to verify the result.
	client, native any
	// Connect returns another client like the one that is measured.
	connect func() any
}

// A route is a client, and the native client of the system behind it.
type route struct{ client, native func(*setup) any }

var routes = map[string]route{
	"grpc":      {newGenerated, newGenerated},
	"library":   {newLibrary, newGenerated},
	"rest":      {newREST, newGenerated},
	"proxy":     {newProxy, newGenerated},
	"etcd":      {newEtcd, newEtcd},
	"etcd-json": {newEtcdJSON, newEtcd},
	"jetstream": {newJetStream, nil},
	"redis":     {newRedis, nil},
}

var works = map[string]func(*setup) trial{
	"put":             using(put),
	"get":             using(get),
	"compare-and-set": using(compareAndSet),
	"txn":             using(txn),
	"batch":           using(batch),
	"import":          using(importKeys),
	"delete-range":    using(deleteRange),
	"put-owned":       using(putOwned),
	"list-owned":      using(listOwned),
	"range":           using(listRange),
	"stream-range":    using(streamRange),
	"count":           using(countRange),
	"first-page":      using(firstPage),
	"watchers":        using(watchers),
	"watches":         using(watches),
	"catch-up":        using(catchUp),
	"lease":           using(grantAndRevoke),
	"keep-alive":      using(keepAlive),
	"lock":            using(lock),
	"put-ttl":         using(putExpiring),
	"touch":           using(touch),
	"increment":       using(increment),
	"session":         using(openAndClose),
	"lookup":          using(lookUpSession),
	"presence":        using(presence),
	"find-users":      using(findUsers),
	"list-contacts":   using(listContacts),
	"upload-contacts": using(uploadContacts),
	"sync-contacts":   using(syncContacts),
	"history":         using(history),
	"conversations":   using(conversations),
	"send":            using(send),
	"deliver":         using(deliver),
	"drain":           using(drain),
	"group":           using(sendToGroup),
	"channel":         using(postToChannel),
	"upload":          using(upload),
	"download":        using(download),
}

// Using adapts a work to the table. The client must implement the interface that the work needs.
func using[C any](work func(*setup, C) trial) func(*setup) trial {
	return func(s *setup) trial { return work(s, s.client.(C)) }
}

func main() {
	log.SetFlags(0)
	s := &setup{name: rand.Text()[:10]}
	client := flag.String("client", "", "a key of `routes`")
	work := flag.String("work", "", "a key of `works`")
	endpoints := flag.String("endpoints", "", "comma-separated host:port of each node")
	valueBytes := flag.Int("value-bytes", 256, "size of values and messages")
	duration := flag.Duration("duration", time.Second, "time for which a round starts calls")
	flag.StringVar(&s.front, "front", "", "host:port of kvraft's gateway or etcd proxy")
	flag.IntVar(&s.size, "size", 1, "size of the work's input")
	flag.IntVar(&s.callers, "callers", 1, "number of concurrent callers")
	s.security.AddFlags()
	flag.Parse()
	route, isKnown := routes[*client]
	if !isKnown || works[*work] == nil || *endpoints == "" || s.size < 1 || s.callers < 1 {
		flag.Usage()
		os.Exit(2)
	}
	s.endpoints, s.value = strings.Split(*endpoints, ","), randomText(*valueBytes)
	s.connect = func() any { return route.client(s) }
	s.client = s.connect()
	s.native = s.client
	if route.native != nil {
		s.native = route.native(s)
	}
	serve(&rounds{trial: works[*work](s), callers: s.callers, duration: *duration})
	if client, ok := s.native.(interface{ cleanUp() }); ok {
		client.cleanUp()
	}
}

// Serve executes the commands on stdin.
func serve(r *rounds) {
	fmt.Println("ready")
	for commands := bufio.NewScanner(os.Stdin); commands.Scan(); {
		switch command := commands.Text(); command {
		case "prepare":
			if r.prepare != nil {
				r.prepare()
			}
			fmt.Println("prepared")
		case "run":
			check(json.NewEncoder(os.Stdout).Encode(r.run()))
		case "verify":
			if r.verify != nil {
				r.verify(int(r.calls.Load()))
			}
			fmt.Println("verified")
		default:
			log.Fatalf("unknown command %q", command)
		}
	}
}

func randomText(size int) string {
	var text strings.Builder
	for text.Len() < size {
		text.WriteString(rand.Text())
	}
	return text.String()[:size]
}
