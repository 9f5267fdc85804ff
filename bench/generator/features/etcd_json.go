package main

import (
	"encoding/json"

	clientv3 "go.etcd.io/etcd/client/v3"

	"kvraft.dev/bench/generator/connect"
)

// EtcdJSON calls the JSON gateway of etcd's leader.
type etcdJSON struct{ web }

type etcdRequest struct {
	Key       []byte `json:"key"`
	Value     []byte `json:"value,omitempty"`
	RangeEnd  []byte `json:"range_end,omitempty"`
	Limit     int    `json:"limit,omitempty"`
	SortOrder string `json:"sort_order,omitempty"`
}

func newEtcdJSON(s *setup) any {
	leader, client, err := connect.EtcdLeader(ctx, s.endpoints)
	check(err)
	check(client.Close())
	return etcdJSON{newWeb(s.endpoints[leader], s.callers)}
}

func prefixRequest(prefix string) etcdRequest {
	return etcdRequest{Key: []byte(prefix), RangeEnd: []byte(clientv3.GetPrefixRangeEnd(prefix))}
}

func (e etcdJSON) call(method string, request etcdRequest) reply {
	return e.decoded("POST", "/v3/kv/"+method, must(json.Marshal(request)))
}

func (e etcdJSON) put(key, value string) {
	e.call("put", etcdRequest{Key: []byte(key), Value: []byte(value)})
}

func (e etcdJSON) get(key string) int {
	found := e.call("range", etcdRequest{Key: []byte(key)}).Kvs
	expect("keys", len(found), 1)
	return len(found[0].Value)
}

func (e etcdJSON) list(prefix string) int { return len(e.call("range", prefixRequest(prefix)).Kvs) }

func (e etcdJSON) send(m message) { e.put(mailboxPrefix(m.to)+m.id, m.payload) }

func (e etcdJSON) history(user, peer string, limit int) int {
	request := prefixRequest(historyPrefix(user, peer))
	request.Limit, request.SortOrder = limit, "DESCEND"
	return len(e.call("range", request).Kvs)
}
