// Command jobs sends jobs to one queue while a pool of workers empties it, and prints the result as JSON.
package main

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"flag"
	"log"
	"os"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

const (
	senders  = 64
	patience = 5 * time.Minute
	// killedAtJob is the job of its own during which the killed worker stops.
	killedAtJob = 10
)

// A queue is one of the systems that are compared.
type queue interface {
	send(ctx context.Context, id string, payload []byte) error
	// work leases jobs and acknowledges each after run. If that returns false, it stops without a word.
	work(ctx context.Context, run func() bool) error
	// isEmpty reports whether every acknowledgement is committed.
	isEmpty(ctx context.Context) (bool, error)
}

type load struct {
	name                 string
	endpoints            []string
	jobs, workers, batch int
	lease, duration      time.Duration
	kills                bool
}

func main() {
	l := load{name: rand.Text()}
	system := flag.String("system", "kvraft", "kvraft or jetstream")
	endpoints := flag.String("endpoints", "", "addresses of the nodes")
	flag.IntVar(&l.jobs, "jobs", 20_000, "jobs to send")
	flag.IntVar(&l.workers, "workers", 4, "workers")
	flag.IntVar(&l.batch, "batch", 1, "jobs that a worker leases at a time")
	flag.DurationVar(&l.lease, "lease", 30*time.Second, "duration of a lease")
	flag.DurationVar(&l.duration, "duration", 0, "duration of a job")
	flag.BoolVar(&l.kills, "kill", false, "stop one worker in the middle of a job")
	flag.Parse()
	l.endpoints = strings.Split(*endpoints, ",")

	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	open, isKnown := map[string]func(context.Context, load) (queue, error){
		"kvraft": openKvraft, "jetstream": openJetStream,
	}[*system]
	if !isKnown {
		log.Fatalf("unknown system %q", *system)
	}
	q, err := open(ctx, l)
	check(err)
	started := time.Now()
	runs := l.run(ctx, q)
	result := map[string]any{"seconds": time.Since(started).Seconds(), "runs": runs}
	check(json.NewEncoder(os.Stdout).Encode(result))
}

// run returns the number of runs, once all jobs are sent, run and acknowledged.
func (l load) run(ctx context.Context, q queue) int64 {
	var runs, finished atomic.Int64
	allFinished := make(chan struct{})
	for worker := range l.workers {
		own := 0
		run := func() bool {
			runs.Add(1)
			if own++; l.kills && worker == 0 && own == killedAtJob {
				return false
			}
			time.Sleep(l.duration)
			if finished.Add(1) == int64(l.jobs) {
				close(allFinished)
			}
			return true
		}
		go func() {
			if err := q.work(ctx, run); ctx.Err() == nil {
				check(err)
			}
		}()
	}
	l.sendAll(ctx, q)
	select {
	case <-allFinished:
	case <-ctx.Done():
		log.Fatalf("only %d jobs have finished", finished.Load())
	}
	for {
		isEmpty, err := q.isEmpty(ctx)
		check(err)
		if isEmpty {
			return runs.Load()
		}
		time.Sleep(5 * time.Millisecond)
	}
}

func (l load) sendAll(ctx context.Context, q queue) {
	var sending sync.WaitGroup
	payload := make([]byte, 256)
	for first := range senders {
		sending.Go(func() {
			for number := first; number < l.jobs; number += senders {
				check(q.send(ctx, strconv.Itoa(number), payload))
			}
		})
	}
	sending.Wait()
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
