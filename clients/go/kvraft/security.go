package kvraft

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"net"
	"os"
	"strings"

	"google.golang.org/grpc/credentials"
)

// TLSFiles returns a Config.TLS that reloads the PEM files for each connection. caFile verifies the nodes.
// certFile and keyFile are the client's credentials for mTLS, and may be empty.
func TLSFiles(caFile, certFile, keyFile string) func() (*tls.Config, error) {
	return func() (*tls.Config, error) {
		caPEM, err := readText(caFile)
		if err != nil {
			return nil, err
		}
		config := &tls.Config{RootCAs: x509.NewCertPool()}
		if !config.RootCAs.AppendCertsFromPEM(caPEM) {
			return nil, fmt.Errorf("kvraft: %s has no certificate", caFile)
		}
		if certFile != "" {
			certificate, err := readKeyPair(certFile, keyFile)
			if err != nil {
				return nil, err
			}
			config.Certificates = []tls.Certificate{certificate}
		}
		return config, nil
	}
}

func readKeyPair(certFile, keyFile string) (tls.Certificate, error) {
	certificate, err := readText(certFile)
	if err != nil {
		return tls.Certificate{}, err
	}
	key, err := readText(keyFile)
	if err != nil {
		return tls.Certificate{}, err
	}
	return tls.X509KeyPair(certificate, key)
}

// readText returns a file without UTF-8 byte order marks; concatenated PEM files may have several.
func readText(path string) ([]byte, error) {
	text, err := os.ReadFile(path)
	return bytes.ReplaceAll(text, []byte("\uFEFF"), nil), err
}

// TokenFile returns a Config.Token that rereads the file for each stream and unbatched call.
func TokenFile(path string) func(context.Context) (string, error) {
	return func(context.Context) (string, error) {
		token, err := readText(path)
		return string(bytes.TrimSpace(token)), err
	}
}

// reloadingTLS returns transport credentials that call config for each new connection.
func reloadingTLS(config func() (*tls.Config, error)) credentials.TransportCredentials {
	return reloadingCredentials{credentials.NewTLS(nil), config}
}

type reloadingCredentials struct {
	credentials.TransportCredentials
	config func() (*tls.Config, error)
}

func (h reloadingCredentials) ClientHandshake(
	ctx context.Context, authority string, conn net.Conn,
) (net.Conn, credentials.AuthInfo, error) {
	config, err := h.config()
	if err != nil {
		return nil, nil, err
	}
	return credentials.NewTLS(config).ClientHandshake(ctx, authority, conn)
}

func (h reloadingCredentials) Clone() credentials.TransportCredentials { return h }

// token attaches a bearer token to each RPC.
type token struct {
	get     func(context.Context) (string, error)
	isLocal bool
}

func (t token) GetRequestMetadata(ctx context.Context, _ ...string) (map[string]string, error) {
	text, err := t.get(ctx)
	return map[string]string{"authorization": "Bearer " + text}, err
}

func (t token) RequireTransportSecurity() bool { return !t.isLocal }

// isLocal reports whether all endpoints are loopback addresses or Unix sockets.
func (config Config) isLocal() bool {
	for _, endpoint := range config.Endpoints {
		host, _, _ := net.SplitHostPort(endpoint)
		if !strings.HasPrefix(endpoint, "unix:") && host != "localhost" && !net.ParseIP(host).IsLoopback() {
			return false
		}
	}
	return true
}
