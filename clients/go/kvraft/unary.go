package kvraft

import (
	"context"
	"errors"
	"strings"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/descriptorpb"

	kvraftv1 "kvraft.dev/go/kvraft/v1"
)

// invoke performs a unary RPC, with retries and failover where they are safe.
func (n *nodes) invoke(
	ctx context.Context, method string, request, reply any, options ...grpc.CallOption,
) error {
	hasSideEffects, isIdempotent := classify(method, request)
	maybeApplied, waitEnd := false, time.Now().Add(waitOf(request))
	for backOff := n.newBackoff(); ; {
		at, err := n.current(), (*Error)(nil)
		if isEphemeral(request) {
			at, err = n.findLeader(ctx)
		}
		if err == nil {
			err = n.attempt(ctx, at, isIdempotent, method, request, reply, options)
		}
		if err == nil {
			if maybeApplied {
				markInDoubt(reply)
			}
			return nil
		}
		maybeApplied = maybeApplied || (hasSideEffects && err.MaybeApplied)
		if errors.Is(ctx.Err(), context.Canceled) {
			return contextError(ctx, nil, maybeApplied) // not the node's fault, so no failover
		}
		if ctx.Err() != nil || err.isRetryable() { // fail over even if this call ends, for the next one
			if isEphemeral(request) {
				n.forget(at)
			} else {
				n.failOver(at)
			}
		}
		if ctx.Err() == nil && (!err.isRetryable() || (maybeApplied && !isIdempotent)) {
			err.MaybeApplied = maybeApplied // a rejection does not settle an earlier attempt
			return err
		}
		if !backOff(ctx) {
			return contextError(ctx, err, maybeApplied)
		}
		request = withWaitUntil(request, waitEnd)
	}
}

// markInDoubt marks the errors within the response to a retry: an earlier attempt may have been applied.
func markInDoubt(reply any) {
	batch, _ := reply.(*kvraftv1.BatchSendMessagesResponse)
	for _, result := range batch.GetResults() {
		if failure := result.GetError(); failure != nil {
			if failure.Metadata == nil {
				failure.Metadata = map[string]string{}
			}
			failure.Metadata["applied"] = "unknown"
			failure.Message = withoutOutcome(failure.Message)
		}
	}
}

// attempt calls one node. An idempotent call reserves half of the time beyond its wait for a retry at another node.
func (n *nodes) attempt(
	ctx context.Context, at *node, isIdempotent bool,
	method string, request, reply any, options []grpc.CallOption,
) *Error {
	if deadline, ok := ctx.Deadline(); ok && isIdempotent && len(n.endpoints) > 1 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, (time.Until(deadline)+waitOf(request))/2)
		defer cancel()
	}
	if waitOf(request) > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithCancel(ctx)
		defer cancel()
		defer n.onStall(at, cancel)()
	}
	if isEphemeral(request) {
		ctx, _ = n.withRelay(ctx, at)
	}
	// Equivalent to conn.Invoke, but reveals whether the request could have been sent.
	stream, err := at.conn.NewStream(ctx, &grpc.StreamDesc{}, method, options...)
	if err != nil {
		return rpcError(err, at.address, false)
	}
	if err = stream.SendMsg(request); err != nil {
		return rpcError(err, at.address, false)
	}
	if err = stream.RecvMsg(reply); err != nil {
		return rpcError(err, at.address, true)
	}
	return nil
}

// classify reports whether a call has side effects, and whether it is idempotent, either as declared in the gRPC
// API or because the request has a request ID or an idempotency key.
func classify(method string, request any) (hasSideEffects, isIdempotent bool) {
	level := descriptorpb.MethodOptions_IDEMPOTENCY_UNKNOWN
	name := protoreflect.FullName(strings.ReplaceAll(strings.TrimPrefix(method, "/"), "/", "."))
	if found, err := protoregistry.GlobalFiles.FindDescriptorByName(name); err == nil {
		level = found.Options().(*descriptorpb.MethodOptions).GetIdempotencyLevel()
	}
	hasSideEffects = level != descriptorpb.MethodOptions_NO_SIDE_EFFECTS
	return hasSideEffects, level != descriptorpb.MethodOptions_IDEMPOTENCY_UNKNOWN || hasRequestID(request)
}

func hasRequestID(request any) bool {
	withID, ok := request.(interface{ GetRequestId() *kvraftv1.RequestId })
	return ok && withID.GetRequestId() != nil
}

// isEphemeral reports whether the request sends an unstored message, which only the leader can deliver.
func isEphemeral(request any) bool {
	send, ok := request.(*kvraftv1.SendMessageRequest)
	return ok && send.Ephemeral
}
