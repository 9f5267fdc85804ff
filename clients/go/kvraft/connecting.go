package kvraft

import (
	"context"
	"slices"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/connectivity"
	"google.golang.org/grpc/status"
)

const (
	connectWait    = time.Second     // before a call tries the next node; the handshake continues
	connectTimeout = 5 * time.Second // a TLS connection takes three round trips
)

// awaitHandshake connects, and waits until a call would be sent or rejected at once.
func awaitHandshake(ctx context.Context, conn *grpc.ClientConn, options []grpc.CallOption) error {
	state := conn.GetState()
	if state == connectivity.Ready || slices.Contains(options, grpc.WaitForReady(true)) {
		return nil
	}
	wait, cancel := context.WithTimeout(ctx, connectWait)
	defer cancel()
	for ; state == connectivity.Idle || state == connectivity.Connecting; state = conn.GetState() {
		conn.Connect()
		if !conn.WaitForStateChange(wait, state) {
			if ctx.Err() != nil {
				return status.FromContextError(ctx.Err()).Err()
			}
			return status.Error(codes.Unavailable, "no connection was established in time")
		}
	}
	return nil
}

func unaryOnceConnected(
	ctx context.Context, method string, request, reply any,
	conn *grpc.ClientConn, invoke grpc.UnaryInvoker, options ...grpc.CallOption,
) error {
	if err := awaitHandshake(ctx, conn, options); err != nil {
		return err
	}
	return invoke(ctx, method, request, reply, conn, options...)
}

func streamOnceConnected(
	ctx context.Context, description *grpc.StreamDesc,
	conn *grpc.ClientConn, method string, open grpc.Streamer, options ...grpc.CallOption,
) (grpc.ClientStream, error) {
	if err := awaitHandshake(ctx, conn, options); err != nil {
		return nil, err
	}
	return open(ctx, description, conn, method, options...)
}
