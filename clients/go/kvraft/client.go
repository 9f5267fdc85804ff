// Package kvraft is the Go client for kvraft.
//
//	client, err := kvraft.New(kvraft.Config{Endpoints: []string{"db1:7001", "db2:7001", "db3:7001"}})
//	if err != nil {
//		return err
//	}
//	defer client.Close()
//	written, err := client.KV.Put(ctx, &kvraftv1.PutRequest{Key: []byte("greeting"), Value: []byte("hello")})
//
// The fields of [Client] expose the gRPC API (package kvraftv1). Calls are retried, with failover between
// nodes, until their context is done. Writes carry request IDs and are applied exactly once. Concurrent calls
// are batched automatically. An [Error] reports whether a write may have been applied.
//
// [Client.Receive] and [Client.Watch] resume after failover without duplicates. [Client.Hold] keeps a lease
// alive, and [Client.Lock] acquires a distributed lock.
package kvraft

import (
	"context"
	"crypto/rand"
	"crypto/tls"
	"errors"
	"strings"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	kvraftv1 "kvraft.dev/go/kvraft/v1"
)

// Config holds the connection settings of a [Client].
type Config struct {
	// Endpoints are node addresses, as host:port or unix:/path. List all nodes, so that the client can fail over
	// and reach the leader directly.
	Endpoints []string
	// Timeout limits calls whose context has no deadline. The default is 5 seconds. The wait of a long
	// poll is added to it.
	Timeout time.Duration
	// TLS returns the TLS configuration for each new connection; see [TLSFiles]. Nil selects plaintext.
	TLS func() (*tls.Config, error)
	// Token optionally returns the bearer token for a call; see [TokenFile]. It requires TLS unless all
	// endpoints are local.
	Token func(context.Context) (string, error)
	// Options are additional dial options, such as grpc.WithStatsHandler for tracing.
	Options []grpc.DialOption
}

// Client is a client for one cluster. It is safe for concurrent use; share one per process.
type Client struct {
	Admin    kvraftv1.AdminServiceClient
	Auth     kvraftv1.AuthServiceClient
	Cells    kvraftv1.CellServiceClient
	Changes  kvraftv1.ChangeServiceClient
	Cluster  kvraftv1.ClusterServiceClient
	Contacts kvraftv1.ContactServiceClient
	Groups   kvraftv1.GroupServiceClient
	History  kvraftv1.HistoryServiceClient
	KV       kvraftv1.KvServiceClient
	Leases   kvraftv1.LeaseServiceClient
	Media    kvraftv1.MediaServiceClient
	Messages kvraftv1.MessageServiceClient
	Prekeys  kvraftv1.PrekeyServiceClient
	Push     kvraftv1.PushServiceClient
	Sessions kvraftv1.SessionServiceClient
	Settings kvraftv1.SettingsServiceClient

	nodes    *nodes
	pipeline *pipeline
	inboxes  *inboxes

	hasKeyLevel atomic.Bool // the cluster is known to have reached keyLevel
}

// New creates a client, which connects on first use.
func New(config Config) (*Client, error) {
	config.Endpoints = withoutBlanks(config.Endpoints)
	if len(config.Endpoints) == 0 {
		return nil, errors.New("kvraft: Config.Endpoints is empty")
	}
	if config.Token != nil && config.TLS == nil && !config.isLocal() {
		return nil, errors.New("kvraft: a token requires TLS: set Config.TLS")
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
	c.Cells = kvraftv1.NewCellServiceClient(c)
	c.Changes = kvraftv1.NewChangeServiceClient(c)
	c.Cluster = kvraftv1.NewClusterServiceClient(c)
	c.Contacts = kvraftv1.NewContactServiceClient(c)
	c.Groups = kvraftv1.NewGroupServiceClient(c)
	c.History = kvraftv1.NewHistoryServiceClient(c)
	c.KV = kvraftv1.NewKvServiceClient(c)
	c.Leases = kvraftv1.NewLeaseServiceClient(c)
	c.Media = kvraftv1.NewMediaServiceClient(c)
	c.Messages = kvraftv1.NewMessageServiceClient(c)
	c.Prekeys = kvraftv1.NewPrekeyServiceClient(c)
	c.Push = kvraftv1.NewPushServiceClient(c)
	c.Sessions = kvraftv1.NewSessionServiceClient(c)
	c.Settings = kvraftv1.NewSettingsServiceClient(c)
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

// Close cancels in-flight calls and disconnects. Release leases and locks first.
func (c *Client) Close() {
	c.inboxes.close()
	c.pipeline.close()
	c.nodes.close()
}

// Invoke performs a unary RPC and, with NewStream, implements [grpc.ClientConnInterface]. Every error is an
// [Error]. Call options apply only to calls that are not batched.
func (c *Client) Invoke(
	ctx context.Context, method string, request, reply any, options ...grpc.CallOption,
) error {
	if _, ok := ctx.Deadline(); !ok {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, c.nodes.timeout+waitOf(request))
		defer cancel()
	}
	if err := c.checkLevel(ctx, request); err != nil {
		return err
	}
	request = withOwnKey(request)
	if batched := newCall(request, reply); batched != nil {
		return c.pipeline.do(ctx, batched)
	}
	return c.nodes.invoke(ctx, method, request, reply, options...)
}

// withOwnKey gives an idempotency key to the writes that are not batched. The node may hold the response of a
// revocation or a lease, which would delay other writes, and an upload of contacts takes several commands.
func withOwnKey(request any) any {
	switch original := request.(type) {
	case *kvraftv1.RevokeSessionsRequest:
		if original != nil && original.RequestId == nil {
			keyed := proto.CloneOf(original)
			keyed.RequestId = randomKey()
			return keyed
		}
	case *kvraftv1.LeaseMessagesRequest:
		if original != nil && original.RequestId == nil {
			keyed := proto.CloneOf(original)
			keyed.RequestId = randomKey()
			return keyed
		}
	case *kvraftv1.UploadContactsRequest:
		if original != nil && original.RequestId == nil {
			keyed := proto.CloneOf(original)
			keyed.RequestId = randomKey()
			return keyed
		}
	}
	return request
}

func randomKey() *kvraftv1.RequestId {
	return &kvraftv1.RequestId{IdempotencyKey: []byte(rand.Text())}
}

// NewStream opens a stream to the current node. Unlike Receive and Watch, it does not fail over.
func (c *Client) NewStream(
	ctx context.Context, description *grpc.StreamDesc, method string, options ...grpc.CallOption,
) (grpc.ClientStream, error) {
	stream, err := c.nodes.current().conn.NewStream(ctx, description, method, options...)
	if err != nil || method != kvraftv1.KvService_StreamRange_FullMethodName {
		return stream, err
	}
	return checkedStream{stream, c}, nil
}
