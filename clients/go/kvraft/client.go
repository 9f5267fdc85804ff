// Package kvraft is the client of a kvraft cluster.
//
//	client, err := kvraft.New(kvraft.Config{Endpoints: []string{"db1:7001", "db2:7001", "db3:7001"}})
//	if err != nil {
//		return err
//	}
//	defer client.Close()
//	written, err := client.KV.Put(ctx, &kvraftv1.PutRequest{Key: []byte("greeting"), Value: []byte("hello")})
//
// Every call of the contract (package kvraftv1) is there, in the fields of [Client], and the client sees to
// it that it reaches a node:
//
//   - A call goes on at another node when one dies or hangs, until its context ends.
//   - Writes are numbered and applied once, however often they have to be sent.
//   - Calls that are made at the same time travel together: call from many goroutines, and do not batch.
//   - An [Error] tells whether a write was applied.
//
// [Client.Receive] hands out the messages of a device, and [Client.Watch] the changes of keys, each once,
// whatever becomes of the nodes. [Client.Hold] keeps a lease, and [Client.Lock] a lock.
package kvraft

import (
	"context"
	"crypto/rand"
	"crypto/tls"
	"errors"
	"strings"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	kvraftv1 "kvraft.dev/go/kvraft/v1"
)

// Config says which cluster, and how.
type Config struct {
	// Endpoints are the addresses of the nodes, host:port or unix:/path. Give all of them: the leader is
	// fastest.
	Endpoints []string
	// Timeout is what a call may take whose context has no deadline; 5 seconds if it is 0.
	Timeout time.Duration
	// TLS returns what the next connection is encrypted with, as [TLSFiles] does; nil: none is encrypted.
	TLS func() (*tls.Config, error)
	// Token returns the token that a call shows, as [TokenFile] does; nil: none. It goes over encrypted links
	// only, or within the machine.
	Token func(context.Context) (string, error)
	// Options are added to the client's own for each connection: grpc.WithStatsHandler, say, to trace calls.
	Options []grpc.DialOption
}

// Client calls a cluster. It serves any number of goroutines; make one for each process.
type Client struct {
	Admin    kvraftv1.AdminServiceClient
	Auth     kvraftv1.AuthServiceClient
	Cluster  kvraftv1.ClusterServiceClient
	Contacts kvraftv1.ContactServiceClient
	Groups   kvraftv1.GroupServiceClient
	KV       kvraftv1.KvServiceClient
	Leases   kvraftv1.LeaseServiceClient
	Messages kvraftv1.MessageServiceClient
	Prekeys  kvraftv1.PrekeyServiceClient
	Sessions kvraftv1.SessionServiceClient

	nodes    *nodes
	pipeline *pipeline
	inboxes  *inboxes
}

// New returns a client. It connects with the first call.
func New(config Config) (*Client, error) {
	config.Endpoints = withoutBlanks(config.Endpoints)
	if len(config.Endpoints) == 0 {
		return nil, errors.New("kvraft: Config.Endpoints is empty")
	}
	if config.Token != nil && config.TLS == nil && !config.isLocal() {
		return nil, errors.New("kvraft: a token goes over encrypted links only: set Config.TLS")
	}
	if config.Timeout == 0 {
		config.Timeout = 5 * time.Second
	}
	nodes, err := connect(config)
	if err != nil {
		return nil, err
	}
	c := &Client{nodes: nodes, pipeline: newPipeline(nodes), inboxes: newInboxes(nodes)}
	c.Admin = kvraftv1.NewAdminServiceClient(c)
	c.Auth = kvraftv1.NewAuthServiceClient(c)
	c.Cluster = kvraftv1.NewClusterServiceClient(c)
	c.Contacts = kvraftv1.NewContactServiceClient(c)
	c.Groups = kvraftv1.NewGroupServiceClient(c)
	c.KV = kvraftv1.NewKvServiceClient(c)
	c.Leases = kvraftv1.NewLeaseServiceClient(c)
	c.Messages = kvraftv1.NewMessageServiceClient(c)
	c.Prekeys = kvraftv1.NewPrekeyServiceClient(c)
	c.Sessions = kvraftv1.NewSessionServiceClient(c)
	return c, nil
}

// withoutBlanks trims endpoints and drops empty ones, such as a trailing comma leaves.
func withoutBlanks(endpoints []string) (found []string) {
	for _, each := range endpoints {
		if each = strings.TrimSpace(each); each != "" {
			found = append(found, each)
		}
	}
	return found
}

// Close ends the calls under way and disconnects. Release leases and locks before.
func (c *Client) Close() {
	c.inboxes.close()
	c.pipeline.close()
	c.nodes.close()
}

// Invoke makes a unary call of the contract: with it and NewStream the client is a
// [grpc.ClientConnInterface], on which its fields are built. Every error is an [Error]. Options count for
// calls that travel by themselves.
func (c *Client) Invoke(
	ctx context.Context, method string, request, reply any, options ...grpc.CallOption,
) error {
	if _, ok := ctx.Deadline(); !ok {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, c.nodes.timeout)
		defer cancel()
	}
	if revoke, ok := request.(*kvraftv1.RevokeSessionsRequest); ok && revoke != nil && !isNumbered(revoke) {
		// Not batched: the node may hold the response for a second, which would delay other writes.
		revoke = proto.CloneOf(revoke)
		revoke.RequestId = &kvraftv1.RequestId{IdempotencyKey: []byte(rand.Text())}
		request = revoke
	}
	if together := newCall(request, reply); together != nil {
		return c.pipeline.do(ctx, together)
	}
	return c.nodes.invoke(ctx, method, request, reply, options...)
}

// NewStream opens a stream at the node in use. It ends with that node; Receive and Watch go on.
func (c *Client) NewStream(
	ctx context.Context, description *grpc.StreamDesc, method string, options ...grpc.CallOption,
) (grpc.ClientStream, error) {
	return c.nodes.current().conn.NewStream(ctx, description, method, options...)
}
