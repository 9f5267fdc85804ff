package main

import (
	"context"
	"fmt"
	"math"
	"slices"
	"sync/atomic"
	"time"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	"google.golang.org/grpc"

	"kvraft.dev/bench/generator/connect"
)

// Etcd calls etcd's leader, or kvraft's etcd proxy. It stores what etcd has no calls for as keys.
type etcd struct{ client *clientv3.Client }

func newEtcd(s *setup) any {
	_, client, err := connect.EtcdLeader(ctx, s.endpoints)
	check(err)
	return etcd{client}
}

func newProxy(s *setup) any {
	return etcd{must(clientv3.New(clientv3.Config{Endpoints: []string{s.front}}))}
}

func (e etcd) put(key, value string) { must(e.client.Put(ctx, key, value)) }

// Entry reads a key that must exist.
func (e etcd) entry(key string) (value []byte, lease int64) {
	found := must(e.client.Get(ctx, key)).Kvs
	expect("keys", len(found), 1)
	return found[0].Value, found[0].Lease
}

func (e etcd) get(key string) int {
	value, _ := e.entry(key)
	return len(value)
}

func (e etcd) revision() int64 { return must(e.client.Get(ctx, "key")).Header.Revision }

func puts(keys []string, value string) (operations []clientv3.Op) {
	for _, key := range keys {
		operations = append(operations, clientv3.OpPut(key, value))
	}
	return operations
}

func (e etcd) putIf(condition clientv3.Cmp, keys []string, value string) int64 {
	response := must(e.client.Txn(ctx).If(condition).Then(puts(keys, value)...).Commit())
	expect("success", response.Succeeded, true)
	return response.Header.Revision
}

func (e etcd) compareAndSet(key string, revision int64, value string) int64 {
	return e.putIf(clientv3.Compare(clientv3.ModRevision(key), "=", revision), []string{key}, value)
}

func (e etcd) putIfExists(guard string, keys []string, value string) {
	e.putIf(clientv3.Compare(clientv3.Version(guard), ">", 0), keys, value)
}

func (e etcd) batch(keys []string, value string) {
	must(e.client.Txn(ctx).Then(puts(keys, value)...).Commit())
}

func (e etcd) deleteRange(prefix string) int {
	return int(must(e.client.Delete(ctx, prefix, clientv3.WithPrefix())).Deleted)
}

func (e etcd) read(prefix string, options ...clientv3.OpOption) *clientv3.GetResponse {
	return must(e.client.Get(ctx, prefix, append(options, clientv3.WithPrefix())...))
}

func (e etcd) list(prefix string) int { return len(e.read(prefix).Kvs) }

func (e etcd) count(prefix string) int { return int(e.read(prefix, clientv3.WithCountOnly()).Count) }

func (e etcd) page(prefix string, limit int) int {
	return len(e.read(prefix, clientv3.WithLimit(int64(limit))).Kvs)
}

func (e etcd) stream(prefix string) (keys int) {
	for chunk := range must(e.client.GetStream(ctx, prefix, clientv3.WithPrefix())) {
		check(chunk.Err())
		keys += len(chunk.Kvs)
	}
	return keys
}

func (e etcd) putOwned(owner, key, value string) { e.put("owned/"+owner+"/"+key, value) }

func (e etcd) listOwned(owner string) int { return e.list("owned/" + owner + "/") }

// Watch uses the generated client, because clientv3 would put all watchers on one stream.
func (e etcd) watch(ctx context.Context, prefix string, watches int, from int64, events tally) {
	client := etcdserverpb.NewWatchClient(e.client.ActiveConnection())
	stream := must(client.Watch(ctx, grpc.WaitForReady(true), grpc.MaxCallRecvMsgSize(math.MaxInt32)))
	countInBackground(ctx, events, func() (int, error) {
		response, err := stream.Recv()
		if response.GetCanceled() {
			err = fmt.Errorf("the watch was canceled: %v", response)
		}
		return len(response.GetEvents()), err
	})
	create := &etcdserverpb.WatchRequest_CreateRequest{CreateRequest: &etcdserverpb.WatchCreateRequest{
		Key: []byte(prefix), RangeEnd: []byte(clientv3.GetPrefixRangeEnd(prefix)), StartRevision: from,
	}}
	for range watches {
		check(stream.Send(&etcdserverpb.WatchRequest{RequestUnion: create}))
	}
}

func (e etcd) grant() int64 { return int64(must(e.client.Grant(ctx, int64(ttl.Seconds()))).ID) }

func (e etcd) revoke(lease int64) { must(e.client.Revoke(ctx, clientv3.LeaseID(lease))) }

func (e etcd) keepAlive(lease int64) time.Duration {
	return time.Duration(must(e.client.KeepAliveOnce(ctx, clientv3.LeaseID(lease))).TTL) * time.Second
}

// Lock releases the lock by revoking its lease, as kvraft's library does.
func (e etcd) lock(name string) func() {
	session := must(concurrency.NewSession(e.client))
	check(concurrency.NewMutex(session, name).Lock(ctx))
	return func() { check(session.Close()) }
}

func (e etcd) putLeased(key, value string, lease int64) {
	must(e.client.Put(ctx, key, value, clientv3.WithLease(clientv3.LeaseID(lease))))
}

func (e etcd) putExpiring(key, value string) { e.putLeased(key, value, e.grant()) }

func (e etcd) touch(key string) int {
	value, lease := e.entry(key)
	expect("TTL", e.keepAlive(lease), ttl)
	return len(value)
}

func (etcd) register([]string) {}

func (e etcd) openSession(user string, lease int64) func() {
	e.putLeased("session/"+user, device, lease)
	return func() { expect("closed sessions", must(e.client.Delete(ctx, "session/"+user)).Deleted, 1) }
}

func (e etcd) sessionLease(user string) int64 {
	_, lease := e.entry("session/" + user)
	return lease
}

func contactPrefix(user string) string { return "contact/" + user + "/" }

func (e etcd) uploadContacts(user string, contacts []string, name string) {
	keys := slices.Clone(contacts)
	for number, id := range contacts {
		keys[number] = contactPrefix(user) + id
	}
	fill(e, keys, name)
}

func (e etcd) changedContacts(user string, since int64) int {
	return len(e.read(contactPrefix(user), clientv3.WithMinModRev(since+1)).Kvs)
}

func mailboxPrefix(user string) string { return "mailbox/" + user + "/" }

func (e etcd) queued(users []string) int {
	var sum atomic.Int64
	each(len(users), setupCallers, func(number int) { sum.Add(int64(e.count(mailboxPrefix(users[number])))) })
	return int(sum.Load())
}

func historyPrefix(user, peer string) string { return "history/" + user + "/" + peer + "/" }

func (e etcd) keep(m message) { e.put(historyPrefix(m.to, m.from)+m.id, m.payload) }
