package main

import (
	"context"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"

	"kvraft.dev/go/kvraft"
)

// Security holds the files for TLS and RBAC. The zero value selects plaintext without credentials.
type security struct{ caFile, certFile, keyFile, tokenFile string }

// Bearer sends a token with every call.
type bearer map[string]string

func (b bearer) GetRequestMetadata(context.Context, ...string) (map[string]string, error) {
	return b, nil
}

func (bearer) RequireTransportSecurity() bool { return true }

// Dial returns a connection for the generated client.
func (w *work) dial(endpoint string) (*grpc.ClientConn, error) {
	transport := insecure.NewCredentials()
	if s := w.security; s.caFile != "" {
		config, err := kvraft.TLSFiles(s.caFile, s.certFile, s.keyFile)()
		if err != nil {
			return nil, err
		}
		transport = credentials.NewTLS(config)
	}
	options := []grpc.DialOption{grpc.WithTransportCredentials(transport)}
	if w.security.tokenFile != "" {
		token, err := kvraft.TokenFile(w.security.tokenFile)(context.Background())
		if err != nil {
			return nil, err
		}
		options = append(options, grpc.WithPerRPCCredentials(bearer{"authorization": "Bearer " + token}))
	}
	return grpc.NewClient("passthrough:///"+endpoint, options...)
}

// NewClient returns a client of the Go library.
func (w *work) newClient(endpoint string) (*kvraft.Client, error) {
	config := kvraft.Config{Endpoints: []string{endpoint}}
	if s := w.security; s.caFile != "" {
		config.TLS = kvraft.TLSFiles(s.caFile, s.certFile, s.keyFile)
	}
	if w.security.tokenFile != "" {
		config.Token = kvraft.TokenFile(w.security.tokenFile)
	}
	return kvraft.New(config)
}
