package kvraft

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	kvraftv1 "kvraft.dev/go/kvraft/v1"
)

// Reason identifies the cause of a failure. Test for one with errors.Is:
//
//	if errors.Is(err, kvraft.LeaseNotFound) { ... }
type Reason string

// Error returns the name of the reason.
func (reason Reason) Error() string { return string(reason) }

// LeaseLost means that a required lease has or may have expired.
const LeaseLost Reason = "LEASE_LOST"

// Closed means that the client has been closed.
const Closed Reason = "CLOSED"

// Error describes a failed call. errors.Is matches its Reason, and the context's error if that ended the
// call. Error values are comparable.
type Error struct {
	// Reason is one of this package's constants, or a reason added by a newer server.
	Reason Reason
	// MaybeApplied reports whether the write may have been applied, or still may be. If false, nothing changed
	// and the write is safe to retry.
	MaybeApplied bool
	// Code is the gRPC status code.
	Code codes.Code
	// Message describes the failure and where it occurred.
	Message string
	// RetryAfter is the server's suggested delay before a retry, or 0 if there is none.
	RetryAfter time.Duration
	// Details provides the field Metadata. It is never nil in an error that this package returns.
	*Details

	cause    error
	isUnread bool // the node refused a stream before reading any of it
}

// newError returns the error of a call that was not applied.
func newError(reason Reason, code codes.Code, message string) *Error {
	return &Error{Reason: reason, Code: code, Message: message, Details: detailsOf(nil)}
}

// Error returns the message, reason and outcome.
func (e *Error) Error() string {
	// A node's message may already state the outcome.
	message := e.Message
	if e.MaybeApplied {
		if message = withoutOutcome(message); !strings.Contains(message, "may have been applied") {
			message += "; it may have been applied, or may still be"
		}
	} else if !strings.Contains(message, "nothing was applied") {
		message += "; nothing was applied"
	}
	return fmt.Sprintf("kvraft: %s [%s]", message, e.Reason)
}

// withoutOutcome removes a node's claim that nothing was applied, which covers only one attempt.
func withoutOutcome(message string) string {
	return strings.ReplaceAll(message, "; nothing was applied", "")
}

// Unwrap returns the context's error, if that ended the call.
func (e *Error) Unwrap() error { return e.cause }

// Is reports whether target is this error's Reason.
func (e *Error) Is(target error) bool { return target == e.Reason }

// GRPCStatus supports status.FromError and status.Code.
func (e *Error) GRPCStatus() *status.Status { return status.New(e.Code, e.Message) }

// rpcError converts the error of an RPC. A request that was sent may have been applied, unless the node reports
// otherwise.
func rpcError(err error, address string, sent bool) *Error {
	rpcStatus := status.Convert(err)
	found := newError("", rpcStatus.Code(), address+": "+rpcStatus.Message())
	for _, detail := range rpcStatus.Details() {
		switch detail := detail.(type) {
		case *errdetails.ErrorInfo:
			if detail.Domain == "kvraft" {
				found.Reason, found.Details = Reason(detail.Reason), detailsOf(detail.Metadata)
				found.MaybeApplied = detail.Metadata["applied"] != "no"
				_, found.isUnread = detail.Metadata["unread"]
			}
		case *errdetails.RetryInfo:
			found.RetryAfter = detail.RetryDelay.AsDuration()
		}
	}
	switch {
	case found.Reason != "":
	case rpcStatus.Code() == codes.Unimplemented:
		found.Reason = Unimplemented
	case !sent && rpcStatus.Code() == codes.ResourceExhausted:
		found.Reason = MessageTooLarge
	case !sent || strings.Contains(rpcStatus.Message(), "REFUSED_STREAM"): // HTTP/2 guarantees that it was not processed
		found.Reason = ConnectFailed
	default:
		found.Reason, found.MaybeApplied = ConnectionLost, true
	}
	return found
}

// readError converts the error of a read-only RPC or stream.
func readError(err error, address string) *Error {
	found := rpcError(err, address, true)
	found.MaybeApplied = false
	return found
}

// itemError returns an error that a stream reported for one of its batches, attachments or watches.
func itemError(code int32, reason, message string, maybeApplied bool) *Error {
	found := newError(Reason(reason), codes.Code(code), message)
	found.MaybeApplied = maybeApplied
	return found
}

func batchError(e *kvraftv1.PipelineError) *Error {
	found := itemError(e.Code, e.Reason, e.Message, e.MaybeApplied)
	found.RetryAfter = time.Duration(e.RetryAfterMs) * time.Millisecond
	found.Details = detailsOf(e.Metadata)
	return found
}

// isRetryable reports whether another attempt may succeed. For a reason that is newer than this package, the status
// code decides.
func (e *Error) isRetryable() bool {
	return e.Reason.repeats() || e.Code == codes.Unavailable
}

// contextError returns the error of a call that timed out or was canceled. last is the previous failure, or nil.
func contextError(ctx context.Context, last *Error, maybeApplied bool) *Error {
	found := newError(DeadlineExceeded, codes.DeadlineExceeded, "timed out waiting for a response")
	if errors.Is(ctx.Err(), context.Canceled) {
		found.Code, found.Message = codes.Canceled, "the call was cancelled"
	}
	if last != nil {
		found.Reason, found.Message = last.Reason, found.Message+": "+last.Message
	}
	found.MaybeApplied, found.cause = maybeApplied, ctx.Err()
	return found
}
