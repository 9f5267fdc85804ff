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
		authority, err := readText(caFile)
		if err != nil {
			return nil, err
		}
		config := &tls.Config{RootCAs: x509.NewCertPool()}
		if !config.RootCAs.AppendCertsFromPEM(authority) {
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

// encrypted are transport credentials that ask for each connection how it is to be encrypted.
func encrypted(config func() (*tls.Config, error)) credentials.TransportCredentials {
	return handshakes{credentials.NewTLS(nil), config}
}

type handshakes struct {
	credentials.TransportCredentials
	config func() (*tls.Config, error)
}

func (h handshakes) ClientHandshake(
	ctx context.Context, authority string, conn net.Conn,
) (net.Conn, credentials.AuthInfo, error) {
	config, err := h.config()
	if err != nil {
		return nil, nil, err
	}
	return credentials.NewTLS(config).ClientHandshake(ctx, authority, conn)
}

func (h handshakes) Clone() credentials.TransportCredentials { return h }

// token shows itself with each call.
type token struct {
	get     func(context.Context) (string, error)
	isLocal bool
}

func (t token) GetRequestMetadata(ctx context.Context, _ ...string) (map[string]string, error) {
	text, err := t.get(ctx)
	return map[string]string{"authorization": "Bearer " + text}, err
}

func (t token) RequireTransportSecurity() bool { return !t.isLocal }

// isLocal tells whether no call leaves the machine.
func (config Config) isLocal() bool {
	for _, endpoint := range config.Endpoints {
		host, _, _ := net.SplitHostPort(endpoint)
		if !strings.HasPrefix(endpoint, "unix:") && host != "localhost" && !net.ParseIP(host).IsLoopback() {
			return false
		}
	}
	return true
}
