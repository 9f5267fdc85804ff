// Package connect reaches the leader of each system, for the programs that generate load.
package connect

import (
	"context"
	"errors"
	"flag"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"

	"kvraft.dev/go/kvraft"
	pb "kvraft.dev/go/kvraft/v1"
)

// Security holds the files for TLS and RBAC. The zero value selects plaintext without credentials.
type Security struct{ caFile, certFile, keyFile, tokenFile string }

// AddFlags defines the flags that name the files.
func (s *Security) AddFlags() {
	flag.StringVar(&s.caFile, "ca-file", "", "CA certificate that verifies kvraft's nodes; enables TLS")
	flag.StringVar(&s.certFile, "cert-file", "", "client certificate for mTLS with kvraft")
	flag.StringVar(&s.keyFile, "key-file", "", "private key of the client certificate")
	flag.StringVar(&s.tokenFile, "token-file", "", "bearer token to send to kvraft; requires TLS")
}

// Bearer sends a token with every call.
type bearer map[string]string

func (b bearer) GetRequestMetadata(context.Context, ...string) (map[string]string, error) {
	return b, nil
}

func (bearer) RequireTransportSecurity() bool { return true }

// Dial returns a connection for the generated client.
func (s *Security) Dial(endpoint string) (*grpc.ClientConn, error) {
	transport := insecure.NewCredentials()
	if s.caFile != "" {
		config, err := kvraft.TLSFiles(s.caFile, s.certFile, s.keyFile)()
		if err != nil {
			return nil, err
		}
		transport = credentials.NewTLS(config)
	}
	options := []grpc.DialOption{grpc.WithTransportCredentials(transport)}
	if s.tokenFile != "" {
		token, err := kvraft.TokenFile(s.tokenFile)(context.Background())
		if err != nil {
			return nil, err
		}
		options = append(options, grpc.WithPerRPCCredentials(bearer{"authorization": "Bearer " + token}))
	}
	return grpc.NewClient("passthrough:///"+endpoint, options...)
}

// NewClient returns a client of the Go library.
func (s *Security) NewClient(endpoint string) (*kvraft.Client, error) {
	config := kvraft.Config{Endpoints: []string{endpoint}}
	if s.caFile != "" {
		config.TLS = kvraft.TLSFiles(s.caFile, s.certFile, s.keyFile)
	}
	if s.tokenFile != "" {
		config.Token = kvraft.TokenFile(s.tokenFile)
	}
	return kvraft.New(config)
}

// FindLeader returns the index of the leader in the endpoints.
func (s *Security) FindLeader(ctx context.Context, endpoints []string) (int, error) {
	for position, endpoint := range endpoints {
		connection, err := s.Dial(endpoint)
		if err != nil {
			return 0, err
		}
		status, err := pb.NewClusterServiceClient(connection).Status(ctx, &pb.StatusRequest{})
		_ = connection.Close()
		if err != nil {
			return 0, err
		}
		if status.GetRole() == pb.Role_ROLE_LEADER {
			return position, nil
		}
	}
	return 0, errors.New("the cluster has no leader")
}
