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

// invoke makes a unary call until it is answered, as far as it may be repeated.
func (n *nodes) invoke(
	ctx context.Context, method string, request, reply any, options ...grpc.CallOption,
) error {
	changes, repeatable := levelOf(method, request)
	maybeApplied, waitEnd := false, time.Now().Add(waitOf(request))
	for pause := n.pacing(); ; {
		at, err := n.current(), (*Error)(nil)
		if isEphemeral(request) {
			at, err = n.find(ctx)
		}
		if err == nil {
			err = n.attempt(ctx, at, repeatable, method, request, reply, options)
		}
		if err == nil {
			if maybeApplied {
				doubtResults(reply)
			}
			return nil
		}
		maybeApplied = maybeApplied || (changes && err.MaybeApplied)
		if errors.Is(ctx.Err(), context.Canceled) {
			return late(ctx, nil, maybeApplied) // which is no fault of the node
		}
		if ctx.Err() != nil || err.repeats() { // also for the next call, if this one ends
			if isEphemeral(request) {
				n.forget(at)
			} else {
				n.leave(at)
			}
		}
		if ctx.Err() == nil && (!err.repeats() || (maybeApplied && !repeatable)) {
			err.MaybeApplied = maybeApplied // a refusal says nothing of an attempt before it
			return err
		}
		if !pause(ctx) {
			return late(ctx, err, maybeApplied)
		}
		request = withWaitUntil(request, waitEnd)
	}
}

// doubtResults marks the errors within the response to a retry: an earlier attempt may have been applied.
func doubtResults(reply any) {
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

// attempt asks one node. What can be asked again elsewhere leaves half of the time after its wait for that.
func (n *nodes) attempt(
	ctx context.Context, at *node, repeatable bool,
	method string, request, reply any, options []grpc.CallOption,
) *Error {
	if deadline, ok := ctx.Deadline(); ok && repeatable && len(n.given) > 1 {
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
		ctx, _ = n.through(ctx, at)
	}
	// As conn.Invoke does it; but here it is seen whether there was a connection to send anything over.
	stream, err := at.conn.NewStream(ctx, &grpc.StreamDesc{}, method, options...)
	if err != nil {
		return failed(err, at.address, false)
	}
	if err = stream.SendMsg(request); err != nil {
		return failed(err, at.address, false)
	}
	if err = stream.RecvMsg(reply); err != nil {
		return failed(err, at.address, true)
	}
	return nil
}

// levelOf tells whether a call can change anything, and whether to ask twice does no more than to ask once:
// because the contract says so, or because the request has a number or a key.
func levelOf(method string, request any) (changes, repeatable bool) {
	level := descriptorpb.MethodOptions_IDEMPOTENCY_UNKNOWN
	name := protoreflect.FullName(strings.ReplaceAll(strings.TrimPrefix(method, "/"), "/", "."))
	if found, err := protoregistry.GlobalFiles.FindDescriptorByName(name); err == nil {
		level = found.Options().(*descriptorpb.MethodOptions).GetIdempotencyLevel()
	}
	changes = level != descriptorpb.MethodOptions_NO_SIDE_EFFECTS
	return changes, level != descriptorpb.MethodOptions_IDEMPOTENCY_UNKNOWN || isNumbered(request)
}

func isNumbered(request any) bool {
	numbered, ok := request.(interface{ GetRequestId() *kvraftv1.RequestId })
	return ok && numbered.GetRequestId() != nil
}

// isEphemeral tells whether only the leader can do it: it passes on a message that is stored nowhere.
func isEphemeral(request any) bool {
	send, ok := request.(*kvraftv1.SendMessageRequest)
	return ok && send.Ephemeral
}
