// Etcd's own client against whatever serves its protocol at the given endpoints: sessions, locks, elections,
// transactional memory and a watch at the same time. For each line on stdin it prints one once all have gone on since.
// At the end of stdin it counts, and ends with 0 if everything adds up.
package main

import (
	"bufio"
	"context"
	"fmt"
	"os"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
)

const (
	workers  = 4
	accounts = 5
	balance  = 100
)

type proof struct {
	client *clientv3.Client
	ctx    context.Context
	over   atomic.Bool
	group  sync.WaitGroup

	locked, moved, elected, written atomic.Int64
}

func main() {
	client, err := clientv3.New(clientv3.Config{
		Endpoints:   strings.Split(os.Args[1], ","),
		DialTimeout: 10 * time.Second,
	})
	must(err)
	ctx, cancel := context.WithTimeout(context.Background(), 2*time.Minute)
	defer cancel()
	p := &proof{client: client, ctx: ctx}

	for account := range accounts {
		_, err := client.Put(ctx, accountKey(account), strconv.Itoa(balance))
		must(err)
	}
	watched := p.watch()
	for worker := range workers {
		p.run(func(session *concurrency.Session) { p.lock(session) })
		p.run(func(session *concurrency.Session) { p.lead(session, worker) })
		p.run(func(*concurrency.Session) { p.transfer(worker) })
		p.run(func(*concurrency.Session) { p.write(worker) })
	}
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		p.untilAllWentOn()
		fmt.Println("all went on")
	}
	p.over.Store(true)
	p.group.Wait()
	_, err = client.Put(ctx, "written/end", "")
	must(err)
	p.count(<-watched)
}

// untilAllWentOn waits until each kind of work was done twice more: the first may have been over already.
func (p *proof) untilAllWentOn() {
	for _, done := range []*atomic.Int64{&p.locked, &p.moved, &p.elected, &p.written} {
		for before := done.Load(); done.Load() < before+2; {
			time.Sleep(time.Millisecond)
		}
	}
}

// run does something with a session of its own until it is over.
func (p *proof) run(do func(*concurrency.Session)) {
	p.group.Go(func() {
		session, err := concurrency.NewSession(p.client, concurrency.WithTTL(60))
		must(err)
		for !p.over.Load() {
			do(session)
		}
		must(session.Close())
	})
}

// lock adds one to a counter that only the lock protects.
func (p *proof) lock(session *concurrency.Session) {
	mutex := concurrency.NewMutex(session, "locks/counter")
	must(mutex.Lock(p.ctx))
	now := p.number("counter")
	_, err := p.client.Put(p.ctx, "counter", strconv.Itoa(now+1))
	must(err)
	p.locked.Add(1)
	must(mutex.Unlock(p.ctx))
}

// lead wins an election, says so, and sees itself as the leader.
func (p *proof) lead(session *concurrency.Session, worker int) {
	election := concurrency.NewElection(session, "elections/chief")
	name := fmt.Sprint("worker ", worker)
	must(election.Campaign(p.ctx, name))
	must(election.Proclaim(p.ctx, name+" leads"))
	leader, err := election.Leader(p.ctx)
	must(err)
	if told := string(leader.Kvs[0].Value); told != name+" leads" {
		fail("%s leads, but %q is told", name, told)
	}
	p.elected.Add(1)
	must(election.Resign(p.ctx))
}

// transfer moves money between two accounts, whoever does the same.
func (p *proof) transfer(worker int) {
	step := int(p.moved.Add(1))
	from, to := accountKey((worker+step)%accounts), accountKey((worker+2*step+1)%accounts)
	_, err := concurrency.NewSTM(p.client, func(stm concurrency.STM) error {
		if from == to {
			return nil
		}
		left, _ := strconv.Atoi(stm.Get(from))
		right, _ := strconv.Atoi(stm.Get(to))
		stm.Put(from, strconv.Itoa(left-1))
		stm.Put(to, strconv.Itoa(right+1))
		return nil
	}, concurrency.WithAbortContext(p.ctx))
	must(err)
}

// write puts keys that the watch has to see.
func (p *proof) write(worker int) {
	number := p.written.Add(1)
	_, err := p.client.Put(p.ctx, fmt.Sprintf("written/%d", number), strconv.Itoa(worker))
	must(err)
}

// watch counts how often each written key is seen, until it has seen the last one.
func (p *proof) watch() <-chan map[string]int {
	result := make(chan map[string]int, 1)
	events := p.client.Watch(p.ctx, "written/", clientv3.WithPrefix(), clientv3.WithCreatedNotify())
	<-events
	go func() {
		seen := map[string]int{}
		revision := int64(0)
		for response := range events {
			must(response.Err())
			for _, event := range response.Events {
				if event.Kv.ModRevision < revision {
					fail("revision %d comes after %d", event.Kv.ModRevision, revision)
				}
				revision = event.Kv.ModRevision
				if string(event.Kv.Key) == "written/end" {
					result <- seen
					return
				}
				seen[string(event.Kv.Key)]++
			}
		}
		fail("the watch ended")
	}()
	return result
}

// count compares what was done with what is there.
func (p *proof) count(seen map[string]int) {
	if counter := p.number("counter"); counter != int(p.locked.Load()) {
		fail("the lock was held %d times, and the counter is %d", p.locked.Load(), counter)
	}
	sum := 0
	for account := range accounts {
		sum += p.number(accountKey(account))
	}
	if sum != accounts*balance {
		fail("the accounts hold %d, not %d", sum, accounts*balance)
	}
	for number := range p.written.Load() {
		if times := seen[fmt.Sprintf("written/%d", number+1)]; times != 1 {
			fail("write %d was seen %d times", number+1, times)
		}
	}
	fmt.Printf("locked %d, elected %d, moved %d, written and seen %d\n",
		p.locked.Load(), p.elected.Load(), p.moved.Load(), p.written.Load())
}

func (p *proof) number(key string) int {
	answer, err := p.client.Get(p.ctx, key)
	must(err)
	if len(answer.Kvs) == 0 {
		return 0
	}
	number, err := strconv.Atoi(string(answer.Kvs[0].Value))
	must(err)
	return number
}

func accountKey(account int) string { return fmt.Sprint("accounts/", account) }

func must(err error) {
	if err != nil {
		panic(err)
	}
}

func fail(format string, values ...any) {
	fmt.Fprintf(os.Stderr, format+"\n", values...)
	os.Exit(1)
}
