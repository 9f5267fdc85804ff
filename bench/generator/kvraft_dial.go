package main

import (
	"context"
	"os"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
	_ "google.golang.org/grpc/health"
	"google.golang.org/grpc/resolver"
	"google.golang.org/grpc/resolver/manual"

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
	return w.dialTarget("passthrough:///" + endpoint)
}

// DialAll returns a connection to all nodes, which uses the service config.
func (w *work) dialAll() (*grpc.ClientConn, error) {
	config, err := os.ReadFile(w.serviceConfig)
	if err != nil {
		return nil, err
	}
	var state resolver.State
	for _, endpoint := range w.endpoints {
		state.Addresses = append(state.Addresses, resolver.Address{Addr: endpoint})
	}
	nodes := manual.NewBuilderWithScheme("kvraft")
	nodes.InitialState(state)
	return w.dialTarget("kvraft:///kvraft.internal", grpc.WithResolvers(nodes), grpc.WithDefaultServiceConfig(string(config)))
}

func (w *work) dialTarget(target string, options ...grpc.DialOption) (*grpc.ClientConn, error) {
	transport := insecure.NewCredentials()
	if s := w.security; s.caFile != "" {
		config, err := kvraft.TLSFiles(s.caFile, s.certFile, s.keyFile)()
		if err != nil {
			return nil, err
		}
		transport = credentials.NewTLS(config)
	}
	options = append(options, grpc.WithTransportCredentials(transport))
	if w.security.tokenFile != "" {
		token, err := kvraft.TokenFile(w.security.tokenFile)(context.Background())
		if err != nil {
			return nil, err
		}
		options = append(options, grpc.WithPerRPCCredentials(bearer{"authorization": "Bearer " + token}))
	}
	return grpc.NewClient(target, options...)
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
